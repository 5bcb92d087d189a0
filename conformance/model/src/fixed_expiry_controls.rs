//! Planted bugs for locks with a fixed expiry, and for callers that are scheduled late.

use fencelock_reference::planted::PlantedBug;

use crate::context::{Bug, Rule};
use crate::controls::{Control, control, replace, replace_in};
use crate::setting::Fault;

fn fixed_expiry_capped(_: &str, text: &str) -> String {
    replace(
        text,
        "if last and last.token == holder and (",
        "if last and (last.token == holder or is_fixed(last, holder)) and (",
    )
}

fn same_value_succeeds(_: &str, text: &str) -> String {
    replace(text, "if attempt ~= token then return nil end", "")
}

fn expiry_not_compared(_: &str, text: &str) -> String {
    replace(text, "stamp == expiry_stamp() and ", "")
}

fn same_expiry_set(_: &str, text: &str) -> String {
    replace(text, "format_integer(grant.ttl - 1)", "format_integer(grant.ttl)")
}

fn endless_lock_recognised(_: &str, text: &str) -> String {
    replace(text, " and (stamp ~= '@' or is_release)", "")
}

fn late_change_applied(_: &str, text: &str) -> String {
    replace(text, "if last_client == client and", "if false and")
}

fn lapsed_offer_claimed(name: &str, text: &str) -> String {
    replace_in("acquire_fixed", name, text, "if holder ~= token and (", "if not holder and (")
}

fn delivered_lock_cancelled(_: &str, text: &str) -> String {
    replace(text, "fence and fence ~= ARGV[2]", "fence")
}

fn attempt_not_undone(_: &str, text: &str) -> String {
    replace(text, "fence and fence ~= ARGV[2]", "false")
}

pub(crate) fn fixed_expiry_bugs() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    const CUT: &[Rule] = &[Rule::LeaseKept, Rule::Exclusion];
    let (offers, changes) = ("offers that expire", "an expiry that changes");
    let (endless, chosen) = ("locks without an expiry", "two clients that choose the same token");
    let foreign = "another library with the same token";
    vec![
        control("the cap applied to a fixed expiry", changes, Scripts(fixed_expiry_capped), CUT)
            .needing(&[Fault::ProlongOutside]),
        control(
            "the same chosen token taken for success",
            chosen,
            Scripts(same_value_succeeds),
            &[Rule::FencedWrites, Rule::LeaseKept, Rule::Exclusion],
        )
        .needing(&[]),
        control("a cancel that ignores the expiry", foreign, Scripts(expiry_not_compared), CUT)
            .needing(&[Fault::GiveUp, Fault::SameToken]),
        control("a retry that ignores the expiry", foreign, Scripts(expiry_not_compared), CUT)
            .needing(&[Fault::Reset, Fault::SameToken]),
        control("an expiry that a later SET repeats", foreign, Scripts(same_expiry_set), CUT),
        control(
            "a chosen token without an expiry taken for one's own",
            "the same token without an expiry",
            Scripts(endless_lock_recognised),
            CUT,
        ),
        control(
            "a late change of the expiry that undoes a later one",
            "changes of an expiry on a bad network",
            Scripts(late_change_applied),
            CUT,
        ),
        control("a claim of another's lock", offers, Scripts(lapsed_offer_claimed), CUT)
            .needing(&[]),
        control(
            "a cancel of a delayed request that frees the caller's lock",
            endless,
            Scripts(delivered_lock_cancelled),
            CUT,
        )
        .needing(&[Fault::Reset]),
        control(
            "a fixed expiry that is not undone",
            endless,
            Scripts(attempt_not_undone),
            &[Rule::NothingLeftBehind],
        )
        .needing(&[Fault::GiveUp]),
        control(
            "a fixed expiry under the token of its attempt",
            endless,
            Logic(PlantedBug::AttemptTokenStored),
            CUT,
        )
        .needing(&[Fault::Reset]),
        control(
            "a waiter that is granted the whole expiry",
            endless,
            Logic(PlantedBug::OfferNotClaimed),
            &[Rule::ShortOffer],
        )
        .needing(&[]),
        control(
            "an acquire that returns a lease that has ended",
            "callers that run late",
            Logic(PlantedBug::EndedLeaseAccepted),
            &[Rule::NoEndedLease],
        )
        .needing(&[]),
    ]
}
