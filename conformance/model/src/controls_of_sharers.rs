//! Bugs put in on purpose where several may hold the lock, or where it lingers. Each is a mistake that an earlier form of the protocol
//! had, or that its writers nearly made.

use fencelock::model::PlantedBug;

use crate::controls::{Control, control, put, put_in};
use crate::lab::{Bug, Rule};
use crate::setting::Fault;

fn old_sharers_kept(_: &str, text: &str) -> String {
    put(text, "call('DEL', H, I)\n  put(holder", "put(holder")
}

fn last_ttl_recorded(_: &str, text: &str) -> String {
    put(
        text,
        "record_grant(fence, math.max(longest(mark), ttl), mark, '')",
        "record_grant(fence, ttl, mark, '')",
    )
}

fn never_shortened(_: &str, text: &str) -> String {
    put(text, "call('PEXPIRE', L, math.max(1, math.min(latest - now, longest(mark))))", "")
}

fn places_of_the_dead(_: &str, text: &str) -> String {
    put(text, "if ends >= now then\n      -- Nobody", "if true then\n      -- Nobody")
}

fn ends_after_a_step_back(_: &str, text: &str) -> String {
    put(text, "while latest > limit do", "while false do")
}

fn repeated_acquire_enters_anew(_: &str, text: &str) -> String {
    put(text, "is_mark(holder) and tonumber(call('ZSCORE', H, token) or nil)\n", "nil\n")
}

fn memory_first(name: &str, text: &str) -> String {
    put_in("extend_shared", name, text, "call('ZREM', H, '')", "")
}

fn leaver_lets_nobody_in(name: &str, text: &str) -> String {
    put_in("cancel", name, text, "\nlet_in()\n", "\n")
}

fn reader_barges(name: &str, text: &str) -> String {
    put_in(
        "acquire_shared",
        name,
        text,
        "if not fence and not refusal and call('EXISTS', Q) == 0 then",
        "if not fence and not refusal then",
    )
}

fn slots_by_number(_: &str, text: &str) -> String {
    put(
        text,
        "return free > 0 and tonumber(call('ZRANGE', H, '0', '0', 'WITHSCORES')[2]) or held",
        "return held",
    )
}

fn turn_of_anybody(name: &str, text: &str) -> String {
    put_in("turn", name, text, "if call('GET', KEYS[1]) ~= token then return 0 end", "")
}

fn turn_unrecorded(name: &str, text: &str) -> String {
    put_in("turn", name, text, "call('SET', KEYS[2], text", "tostring(text")
}

/// Those of locks that linger in a client.
pub(crate) fn of_lingering() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let forgets = "a lingering lock on a server that forgets";
    let wanted = "a lingering lock that others want";
    vec![
        control(
            "fences from before the connection broke",
            forgets,
            Logic(PlantedBug::FencesAcrossConnections),
            &[Rule::Store],
        ),
        control(
            "a lock that is kept from others",
            "a lingering lock that is kept busy",
            Logic(PlantedBug::KeptFromOthers),
            &[Rule::Turns],
        ),
        control(
            "a turn for who does not hold the lock",
            forgets,
            Scripts(turn_of_anybody),
            &[Rule::FailedOver, Rule::LeaseTimes, Rule::Fence, Rule::Store, Rule::Exclusion],
        )
        .needing(&[Fault::Flush]),
        control(
            "a fence that is given out and not recorded",
            wanted,
            Scripts(turn_unrecorded),
            &[Rule::Fence, Rule::Store],
        ),
    ]
}

/// Each of them.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub(crate) fn of_sharers() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let brief = "two readers, one for a short time, and a writer";
    let three = "three who want one of two slots";
    let deploy = "a deploy from two slots to three";
    let lapsing = "slots that are not renewed";
    vec![
        control(
            "those who shared the lock before are not forgotten",
            lapsing,
            Scripts(old_sharers_kept),
            &[Rule::Exclusion],
        ),
        control(
            "the last TTL is recorded, not the longest",
            "a writer behind two readers, one for a short time",
            Scripts(last_ttl_recorded),
            &[Rule::LeaseTimes],
        )
        .needing(&[]),
        control(
            "a lock that is not shortened when its longest holder leaves",
            brief,
            Scripts(never_shortened),
            &[Rule::Ends],
        ),
        control(
            "the dead keep their places while others renew",
            deploy,
            Scripts(places_of_the_dead),
            &[Rule::HandOn],
        )
        .needing(&[Fault::Abandon]),
        control(
            "ends that stay when the clock is set back",
            "slots when the clock is set back",
            Scripts(ends_after_a_step_back),
            &[Rule::Ends],
        ),
        control(
            "a repeated acquire takes a second slot",
            three,
            Scripts(repeated_acquire_enters_anew),
            &[Rule::Exclusion],
        ),
        control(
            "a shared lease that is not renewed without memory",
            deploy,
            Scripts(memory_first),
            &[Rule::Memory],
        ),
        control(
            "who leaves the line lets nobody in",
            "a writer between two readers",
            Scripts(leaver_lets_nobody_in),
            &[Rule::HandOn],
        ),
        control(
            "a reader that passes a waiting writer",
            "a writer between two readers",
            Scripts(reader_barges),
            &[Rule::Order],
        ),
        control(
            "who was let in does not ask for the others",
            "a writer between two readers",
            Logic(PlantedBug::NotAdmitted),
            &[Rule::HandOn],
        ),
        control(
            "slots by the number of holders",
            three,
            Scripts(slots_by_number),
            &[Rule::Exclusion],
        ),
    ]
}
