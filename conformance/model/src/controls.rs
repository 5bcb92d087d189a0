//! Bugs put in on purpose, one at a time: the searches that find nothing must find each of them.

use std::sync::Arc;

use fencelock::model::PlantedBug;

use crate::clients::Clients;
use crate::controls_of_fixed::of_fixed_expiries;
use crate::controls_of_sharers::{of_lingering, of_sharers};
use crate::lab::{Bug, Rule};
use crate::search::Report;
use crate::setting::{Fault, Setting};
use crate::suite::named;

/// A bug on purpose, and the rules of which one must catch it.
#[derive(Clone, Copy)]
pub struct Control {
    /// What the bug is.
    pub name: &'static str,
    /// Which rules may catch it.
    pub caught_by: &'static [Rule],
    setting: &'static str,
    /// Where clients with one connection show it.
    portable: Option<&'static str>,
    bug: Bug,
    blind: Option<Rule>,
    /// Those faults of its setting that it needs, if the others would make the search many times as long.
    needs: Option<&'static [Fault]>,
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Control").field(&self.name).finish()
    }
}

impl Control {
    /// Whether these clients can have the bug. A client that sends all by one connection has some of them in vain: what
    /// is sent later arrives later.
    pub fn can_be_in(&self, clients: Clients) -> bool {
        clients == Clients::Native || self.portable.is_some()
    }

    /// The same, searched for with these faults alone.
    pub(crate) const fn needing(self, faults: &'static [Fault]) -> Self {
        Self { needs: Some(faults), ..self }
    }

    /// Searches with the bug, until it is found or there were `enough` states.
    ///
    /// # Panics
    ///
    /// If it needs a fault that its setting does not have.
    pub fn run(&self, clients: Clients, enough: usize) -> Report {
        let setting = match clients {
            Clients::Native => self.setting,
            Clients::Portable => self.portable.unwrap_or_default(),
        };
        match named(setting) {
            Some(setting) => {
                let faults = self.needs.unwrap_or(setting.faults);
                assert!(faults.iter().all(|fault| setting.faults.contains(fault)), "{faults:?}");
                let setting = Arc::new(Setting { faults, ..Setting::clone(&setting) });
                clients.search(&setting, Some(self.bug), self.blind, enough)
            }
            None => Report::none(setting),
        }
    }
}

/// Puts something else in the place of a text, in every script that has it.
pub(crate) fn put(text: &str, find: &str, put: &str) -> String {
    text.replace(find, put)
}

/// The same in one script alone.
pub(crate) fn put_in(script: &str, name: &str, text: &str, find: &str, new: &str) -> String {
    if name == script { put(text, find, new) } else { text.to_owned() }
}

fn plain_del(_: &str, text: &str) -> String {
    put(text, "if call('GET', KEYS[1]) ~= ARGV[1] then return 0 end", "")
}

fn fence_by_incr(_: &str, text: &str) -> String {
    let counted = put(
        text,
        "math.max((last and tonumber(last.fence) or 0) + 1, now_us)",
        "(last and tonumber(last.fence) or 0) + 1",
    );
    put(
        &counted,
        "local taken = redis.pcall('SET'",
        "if true then return nil end\n  local taken = redis.pcall('SET'",
    )
}

fn extend_anybodys(name: &str, text: &str) -> String {
    put_in("extend", name, text, "if call('GET', L) ~= token then return 0 end", "")
}

fn plain_del_in_move(name: &str, text: &str) -> String {
    put_in(
        "release_key",
        name,
        text,
        "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end",
        "",
    )
}

fn walk_of_two(_: &str, text: &str) -> String {
    put(text, "QUEUE_LIFE = 1000, 10000", "QUEUE_LIFE = 2, 10000")
}

fn cap_of_foreign(_: &str, text: &str) -> String {
    put(text, "if last and last.token == holder and (", "if last and (")
}

fn barging(_: &str, text: &str) -> String {
    put(text, "if call('EXISTS', KEYS[3]) == 0 then return quick end", "do return quick end")
}

/// Each bug.
pub fn controls() -> Vec<Control> {
    let mut controls = of_one_server();
    controls.extend(of_one_server_too());
    controls.extend(of_several_servers());
    controls.extend(of_sharers());
    controls.extend(of_lingering());
    controls.extend(of_fixed_expiries());
    controls
}

pub(crate) const fn control(
    name: &'static str,
    setting: &'static str,
    bug: Bug,
    caught_by: &'static [Rule],
) -> Control {
    Control { name, setting, portable: Some(setting), bug, caught_by, blind: None, needs: None }
}

/// Those that show where another server takes a lock over.
fn of_several_servers() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    vec![
        control(
            "a lease that is not confirmed when its server is replaced",
            "a server that is replaced",
            Logic(PlantedBug::NotConfirmed),
            &[Rule::FailedOver],
        ),
        control(
            "a release by plain DEL while the slot moves",
            "a slot that moves",
            Scripts(plain_del_in_move),
            &[Rule::LeaseTimes, Rule::Exclusion],
        )
        .needing(&[Fault::Move, Fault::Reset]),
    ]
}

/// Those that the project set out to catch.
fn of_one_server() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let plain = "leases that are not renewed";
    let forgets = "a server that forgets";
    vec![
        control(
            "a release by plain DEL",
            plain,
            Scripts(plain_del),
            &[Rule::LeaseTimes, Rule::Exclusion],
        ),
        control(
            "a fence by INCR across a lossy fail-over",
            forgets,
            Scripts(fence_by_incr),
            &[Rule::Fence, Rule::Store],
        ),
        control(
            "an extension without a look at the owner",
            "extensions that are late",
            Scripts(extend_anybodys),
            &[Rule::LeaseTimes, Rule::Exclusion],
        ),
        control(
            "a deadline from a message's arrival",
            plain,
            Logic(PlantedBug::DeadlineFromMessage),
            &[Rule::Deadline, Rule::LeaseTimes, Rule::Exclusion],
        ),
        control(
            "a deadline from the reply",
            plain,
            Logic(PlantedBug::DeadlineFromReply),
            &[Rule::Deadline, Rule::LeaseTimes, Rule::Exclusion],
        ),
        control(
            "a walk bounded at two",
            "the dead in the queue",
            Scripts(walk_of_two),
            &[Rule::HandOn],
        ),
        control(
            "a token reused after gone",
            "messages apart from answers",
            Logic(PlantedBug::TokenReused),
            &[Rule::LeaseTimes, Rule::Exclusion, Rule::Deadline],
        ),
        control(
            "the cap applied to foreign values",
            "a foreign holder",
            Scripts(cap_of_foreign),
            &[Rule::LeaseTimes, Rule::Exclusion],
        ),
        Control {
            portable: Some("one who gives up while its connection is replaced"),
            ..control(
                "a cancel sent on another connection",
                "two who change their minds",
                Logic(PlantedBug::CancelElsewhere),
                &[Rule::Rest],
            )
        },
    ]
}

/// What one rule catches while another is blind, and mistakes in the order of waiters and the ends of leases.
fn of_one_server_too() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let network = "two clients on a bad network";
    let plain = "leases that are not renewed";
    vec![
        Control {
            blind: Some(Rule::LeaseTimes),
            ..control(
                "a release by plain DEL, seen by its victims",
                plain,
                Scripts(plain_del),
                &[Rule::Exclusion],
            )
        },
        Control {
            blind: Some(Rule::Deadline),
            ..control(
                "a deadline from the reply, seen at the server",
                plain,
                Logic(PlantedBug::DeadlineFromReply),
                &[Rule::LeaseTimes],
            )
        },
        control("barging past the queue", plain, Scripts(barging), &[Rule::Order]),
        control(
            "a fence that was not granted",
            network,
            Logic(PlantedBug::FenceFromElsewhere),
            &[Rule::Store],
        ),
        control(
            "a wait loop that is not woken",
            network,
            Logic(PlantedBug::NotWoken),
            &[Rule::Rescue],
        ),
        control(
            "leases that nobody looks after",
            plain,
            Logic(PlantedBug::KeeperAsleep),
            &[Rule::Told],
        ),
        Control {
            portable: None,
            ..control(
                "a single attempt that overtakes its own release",
                "one who does not wait for its releases",
                Logic(PlantedBug::ReleaseOvertaken),
                &[Rule::Own],
            )
        },
        Control {
            portable: None,
            ..control(
                "a lease forgotten before its release is answered",
                network,
                Logic(PlantedBug::ForgottenEarly),
                &[Rule::Truth],
            )
        },
    ]
}
