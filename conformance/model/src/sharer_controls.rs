//! Planted bugs for shared locks, slots and lingering locks. Each is a mistake that an earlier form
//! of the protocol had, or nearly had.

use fencelock_reference::planted::PlantedBug;

use crate::context::{Bug, Rule};
use crate::controls::{Control, control, replace, replace_in};
use crate::setting::Fault;

fn old_sharers_kept(_: &str, text: &str) -> String {
    replace(text, "call('DEL', H, I)\n  set_lease_end(holder", "set_lease_end(holder")
}

fn last_ttl_recorded(_: &str, text: &str) -> String {
    replace(
        text,
        "record_grant(fence, math.max(longest_ttl(mark), ttl), mark, '')",
        "record_grant(fence, ttl, mark, '')",
    )
}

fn never_shortened(_: &str, text: &str) -> String {
    replace(text, "call('PEXPIRE', L, math.max(1, math.min(latest - now, longest_ttl(mark))))", "")
}

fn expired_sharers_keep_slots(_: &str, text: &str) -> String {
    replace(text, "    if ends >= now then\n", "    if true then\n")
}

fn ends_after_a_step_back(_: &str, text: &str) -> String {
    replace(text, "while latest > limit do", "while false do")
}

fn repeated_acquire_takes_second_slot(_: &str, text: &str) -> String {
    replace(
        text,
        "is_shared_marker(holder) and tonumber(call('ZSCORE', H, token) or nil)\n",
        "nil\n",
    )
}

fn shared_renewal_needs_memory(name: &str, text: &str) -> String {
    replace_in("extend_shared", name, text, "call('ZREM', H, '')", "")
}

fn cancel_admits_no_waiter(name: &str, text: &str) -> String {
    replace_in("cancel", name, text, "\ntry_admit_waiters()\n", "\n")
}

fn reader_barges(name: &str, text: &str) -> String {
    replace_in(
        "acquire_shared",
        name,
        text,
        "if not fence and not refusal and call('EXISTS', Q) == 0 then",
        "if not fence and not refusal then",
    )
}

fn slots_by_number(_: &str, text: &str) -> String {
    replace(
        text,
        "return free > 0 and tonumber(call('ZRANGE', H, '0', '0', 'WITHSCORES')[2]) or held",
        "return held",
    )
}

fn refresh_fence_without_owner_check(name: &str, text: &str) -> String {
    replace_in(
        "refresh_fence",
        name,
        text,
        "if call('GET', KEYS[1]) ~= token then return 0 end",
        "",
    )
}

fn refresh_fence_unrecorded(name: &str, text: &str) -> String {
    replace_in(
        "refresh_fence",
        name,
        text,
        "\nrecord_grant(fence, math.max",
        "\ntostring(fence, math.max",
    )
}

/// The bugs of locks that linger in a client.
pub(crate) fn linger_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let forgets = "a lingering lock on a server that loses data";
    let wanted = "a lingering lock with other waiters";
    vec![
        control(
            "fences from before the connection broke",
            forgets,
            Logic(PlantedBug::FencesAcrossConnections),
            &[Rule::FencedWrites],
        ),
        control(
            "a lingering lock that starves other clients",
            "a lingering lock that is kept busy",
            Logic(PlantedBug::KeptFromOthers),
            &[Rule::LingerLimit],
        ),
        control(
            "new fences for a client that does not hold the lock",
            forgets,
            Scripts(refresh_fence_without_owner_check),
            &[
                Rule::FailoverLossReported,
                Rule::LeaseKept,
                Rule::Fence,
                Rule::FencedWrites,
                Rule::Exclusion,
            ],
        )
        .needing(&[Fault::Flush]),
        control(
            "a fence that is given out and not recorded",
            wanted,
            Scripts(refresh_fence_unrecorded),
            &[Rule::Fence, Rule::FencedWrites],
        ),
    ]
}

/// The bugs of shared locks and slots.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub(crate) fn sharer_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let brief = "two readers, one for a short time, and a writer";
    let three = "three clients for two slots";
    let deploy = "a deploy from two slots to three";
    let lapsing = "slots that are not renewed";
    vec![
        control(
            "former sharers that are not removed",
            lapsing,
            Scripts(old_sharers_kept),
            &[Rule::Exclusion],
        ),
        control(
            "the last TTL is recorded, not the longest",
            "a writer behind two readers, one for a short time",
            Scripts(last_ttl_recorded),
            &[Rule::LeaseKept],
        )
        .needing(&[]),
        control(
            "a lock that is not shortened when its longest holder leaves",
            brief,
            Scripts(never_shortened),
            &[Rule::SharedExpiry],
        ),
        control(
            "expired sharers keep their slots while others renew",
            deploy,
            Scripts(expired_sharers_keep_slots),
            &[Rule::HandOver],
        )
        .needing(&[Fault::Abandon]),
        control(
            "lease ends that stay when the clock is set back",
            "slots when the clock is set back",
            Scripts(ends_after_a_step_back),
            &[Rule::SharedExpiry],
        ),
        control(
            "a repeated acquire takes a second slot",
            three,
            Scripts(repeated_acquire_takes_second_slot),
            &[Rule::Exclusion],
        ),
        control(
            "a shared lease that is not renewed without memory",
            deploy,
            Scripts(shared_renewal_needs_memory),
            &[Rule::RenewalWithoutMemory],
        ),
        control(
            "a cancel that admits no other waiter",
            "a writer between two readers",
            Scripts(cancel_admits_no_waiter),
            &[Rule::HandOver],
        ),
        control(
            "a reader that passes a waiting writer",
            "a writer between two readers",
            Scripts(reader_barges),
            &[Rule::QueueOrder],
        ),
        control(
            "a new sharer that does not admit the next waiters",
            "a writer between two readers",
            Logic(PlantedBug::NotAdmitted),
            &[Rule::HandOver],
        ),
        control(
            "slots by the number of holders",
            three,
            Scripts(slots_by_number),
            &[Rule::Exclusion],
        ),
    ]
}
