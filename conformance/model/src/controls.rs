//! Positive controls: bugs that are planted one at a time. The searches that find nothing in the
//! shipped code must find each of them.

use std::sync::Arc;

use fencelock_reference::planted::PlantedBug;

use crate::clients::Clients;
use crate::context::{Bug, Rule};
use crate::fixed_expiry_controls::fixed_expiry_bugs;
use crate::search::Report;
use crate::sets::set_bugs;
use crate::setting::{Fault, Setting};
use crate::sharer_controls::{linger_bugs, sharer_bugs};
use crate::suite::named;

/// A planted bug, and the rules of which one must catch it.
#[derive(Clone, Copy)]
pub struct Control {
    /// A description of the bug.
    pub name: &'static str,
    /// Which rules may catch it.
    pub caught_by: &'static [Rule],
    setting: &'static str,
    /// The setting that exposes the bug in portable clients; `None` if they can't have it.
    portable: Option<&'static str>,
    bug: Bug,
    disabled_rule: Option<Rule>,
    /// The subset of the setting's faults that exposes the bug, if the rest would slow the search a lot.
    needs: Option<&'static [Fault]>,
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Control").field(&self.name).finish()
    }
}

impl Control {
    /// Whether these clients can have the bug. Some bugs have no effect on a client with a single
    /// connection, where requests arrive in the order in which they were sent.
    pub fn can_be_in(&self, clients: Clients) -> bool {
        clients == Clients::Native || self.portable.is_some()
    }

    /// Returns the bug if it is one in the client's logic, which only a mutated build can have.
    pub fn planted_bug(&self) -> Option<PlantedBug> {
        self.bug.in_logic()
    }

    /// Restricts the search to these faults.
    pub(crate) const fn needing(self, faults: &'static [Fault]) -> Self {
        Self { needs: Some(faults), ..self }
    }

    /// Searches with the bug planted, until it is found or `enough` states were visited.
    ///
    /// # Panics
    ///
    /// If the control needs a fault that its setting does not have.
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
                clients.search(&setting, Some(self.bug), self.disabled_rule, enough)
            }
            None => Report::none(setting),
        }
    }
}

/// Replaces a piece of a script's text, in whichever script has it.
pub(crate) fn replace(text: &str, find: &str, new: &str) -> String {
    text.replace(find, new)
}

/// Like [`replace`], but only in the script named `script`.
pub(crate) fn replace_in(script: &str, name: &str, text: &str, find: &str, new: &str) -> String {
    if name == script { replace(text, find, new) } else { text.to_owned() }
}

fn plain_del(_: &str, text: &str) -> String {
    replace(text, "if call('GET', KEYS[1]) ~= ARGV[1] then return 0 end", "")
}

fn fence_by_incr(_: &str, text: &str) -> String {
    let counted = replace(
        text,
        "math.max((last and tonumber(last.fence) or 0) + 1, watermark + 1, now_us)",
        "(last and tonumber(last.fence) or 0) + 1",
    );
    replace(&counted, "local quick\ndo\n", "local quick\nif false then\n")
}

fn watermark_not_read(_: &str, text: &str) -> String {
    replace(text, "+ 1, watermark + 1, now_us)", "+ 1, now_us)")
}

fn watermark_skipped_by_fast_path(_: &str, text: &str) -> String {
    replace(text, "local key, try = WATERMARK,", "local key, try = nil,")
}

fn watermark_skipped_by_slow_path(_: &str, text: &str) -> String {
    replace(text, "if WATERMARK then call('SET', WATERMARK", "if false then call('SET', WATERMARK")
}

fn extend_without_owner_check(name: &str, text: &str) -> String {
    replace_in("extend", name, text, "if call('GET', L) ~= token then return 0 end", "")
}

fn plain_del_in_move(name: &str, text: &str) -> String {
    replace_in(
        "release_key",
        name,
        text,
        "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end",
        "",
    )
}

fn walk_of_two(_: &str, text: &str) -> String {
    replace(text, "QUEUE_LIFE = 1000, 10000", "QUEUE_LIFE = 2, 10000")
}

fn cap_applied_to_foreign_value(_: &str, text: &str) -> String {
    replace(text, "if last and last.token == holder and (", "if last and (")
}

fn barging(_: &str, text: &str) -> String {
    replace(text, "if call('EXISTS', KEYS[1], KEYS[3]) == 0", "if call('EXISTS', KEYS[1]) == 0")
}

fn lock_not_rebuilt(_: &str, text: &str) -> String {
    replace(text, "if holder and left > 0 and", "if false and")
}

fn sharers_evictable(_: &str, text: &str) -> String {
    replace(text, "command == 'PEXPIRE' and record_of[key]", "false")
}

/// The bugs in the guard against eviction.
fn eviction_bugs() -> Vec<Control> {
    [
        ("an evicted lock that is not rebuilt", Bug::Scripts(lock_not_rebuilt)),
        ("readers whose keys can be evicted", Bug::Scripts(sharers_evictable)),
    ]
    .map(|(name, bug)| {
        control(name, "a server that evicts keys", bug, &[Rule::LeaseKept, Rule::NoFalseLoss])
    })
    .into()
}

/// All controls.
pub fn controls() -> Vec<Control> {
    let mut controls = classic_bugs();
    controls.extend(further_single_server_bugs());
    controls.extend(failover_bugs());
    controls.extend(watermark_bugs());
    controls.extend(eviction_bugs());
    controls.extend(sharer_bugs());
    controls.extend(linger_bugs());
    controls.extend(fixed_expiry_bugs());
    controls.extend(set_bugs());
    controls
}

pub(crate) const fn control(
    name: &'static str,
    setting: &'static str,
    bug: Bug,
    caught_by: &'static [Rule],
) -> Control {
    Control {
        name,
        setting,
        portable: Some(setting),
        bug,
        caught_by,
        disabled_rule: None,
        needs: None,
    }
}

/// The bugs that show when another server takes a lock over.
fn failover_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    vec![
        control(
            "a lease that is not confirmed when its server is replaced",
            "a server that is replaced",
            Logic(PlantedBug::NotConfirmed),
            &[Rule::FailoverLossReported],
        ),
        control(
            "a release by plain DEL while the slot moves",
            "a slot that moves",
            Scripts(plain_del_in_move),
            &[Rule::LeaseKept, Rule::Exclusion],
        )
        .needing(&[Fault::Move, Fault::Reset]),
    ]
}

/// The bugs that let a fence fall after its record has expired.
fn watermark_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    [
        ("records that expire soon without a watermark", Logic(PlantedBug::WatermarkOmitted)),
        ("a fence that ignores the watermark", Scripts(watermark_not_read)),
        ("a fast grant that does not raise the watermark", Scripts(watermark_skipped_by_fast_path)),
        ("a slow grant that does not raise the watermark", Scripts(watermark_skipped_by_slow_path)),
    ]
    .map(|(name, bug)| control(name, "records that expire", bug, &[Rule::Fence]))
    .into()
}

/// The classic bugs of a lock on a single server.
fn classic_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let plain = "leases that are not renewed";
    let forgets = "a server that loses data";
    vec![
        control(
            "a release by plain DEL",
            plain,
            Scripts(plain_del),
            &[Rule::LeaseKept, Rule::Exclusion],
        ),
        control(
            "a fence by INCR across a lossy fail-over",
            forgets,
            Scripts(fence_by_incr),
            &[Rule::Fence, Rule::FencedWrites],
        ),
        control(
            "an extension without an owner check",
            "late renewals",
            Scripts(extend_without_owner_check),
            &[Rule::LeaseKept, Rule::Exclusion],
        ),
        control(
            "a deadline from a message's arrival",
            plain,
            Logic(PlantedBug::DeadlineFromMessage),
            &[Rule::Deadline, Rule::LeaseKept, Rule::Exclusion],
        ),
        control(
            "a deadline from the reply",
            plain,
            Logic(PlantedBug::DeadlineFromReply),
            &[Rule::Deadline, Rule::LeaseKept, Rule::Exclusion],
        ),
        control(
            "a queue walk bounded at two",
            "dead waiters in the queue",
            Scripts(walk_of_two),
            &[Rule::HandOver],
        ),
        control(
            "a token reused after gone",
            "messages and replies on separate connections",
            Logic(PlantedBug::TokenReused),
            &[Rule::LeaseKept, Rule::Exclusion, Rule::Deadline],
        ),
        control(
            "the cap applied to foreign values",
            "a foreign holder",
            Scripts(cap_applied_to_foreign_value),
            &[Rule::LeaseKept, Rule::Exclusion],
        ),
        Control {
            portable: Some("a cancel during a reconnect"),
            ..control(
                "a cancel sent on another connection",
                "two clients that cancel or drop their calls",
                Logic(PlantedBug::CancelElsewhere),
                &[Rule::NothingLeftBehind],
            )
        },
    ]
}

/// Bugs that a second rule catches while the first is disabled, and bugs in the order of waiters and
/// in the end of leases.
fn further_single_server_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    let network = "two clients on a bad network";
    let plain = "leases that are not renewed";
    vec![
        Control {
            disabled_rule: Some(Rule::LeaseKept),
            ..control(
                "a release by plain DEL, seen by its victims",
                plain,
                Scripts(plain_del),
                &[Rule::Exclusion],
            )
        },
        Control {
            disabled_rule: Some(Rule::Deadline),
            ..control(
                "a deadline from the reply, seen at the server",
                plain,
                Logic(PlantedBug::DeadlineFromReply),
                &[Rule::LeaseKept],
            )
        },
        control("barging past the queue", plain, Scripts(barging), &[Rule::QueueOrder]),
        control(
            "a fence that was not granted",
            network,
            Logic(PlantedBug::FenceFromElsewhere),
            &[Rule::FencedWrites],
        ),
        control(
            "a wait loop that is not woken",
            network,
            Logic(PlantedBug::NotWoken),
            &[Rule::WaiterProgress],
        ),
        control(
            "leases whose expiry is not noticed",
            plain,
            Logic(PlantedBug::KeeperAsleep),
            &[Rule::ExpiryReported],
        ),
        Control {
            portable: None,
            ..control(
                "a single attempt that overtakes its own release",
                "a client with unconfirmed releases",
                Logic(PlantedBug::ReleaseOvertaken),
                &[Rule::OwnReleaseSeen],
            )
        },
        Control {
            portable: None,
            ..control(
                "a lease forgotten before its release is answered",
                network,
                Logic(PlantedBug::ForgottenEarly),
                &[Rule::NoFalseLoss],
            )
        },
    ]
}
