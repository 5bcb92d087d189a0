//! Bugs put in on purpose where a lock has a fixed expiry, or a caller runs late.

use fencelock::model::PlantedBug;

use crate::controls::{Control, control, put, put_in};
use crate::lab::{Bug, Rule};
use crate::setting::Fault;

fn fixed_expiry_capped(_: &str, text: &str) -> String {
    put(
        text,
        "if last and last.token == holder and (",
        "if last and (last.token == holder or is_fixed(last, holder)) and (",
    )
}

fn same_value_succeeds(_: &str, text: &str) -> String {
    put(text, " and string.match(last.token, '^~%x+~([^~]*)') == token", "")
}

fn late_change_applied(_: &str, text: &str) -> String {
    put(text, "if last_client == client and", "if false and")
}

fn lapsed_offer_claimed(name: &str, text: &str) -> String {
    put_in(
        "acquire_fixed",
        name,
        text,
        "if holder == token then\n  -- A write",
        "if holder then\n  -- A write",
    )
}

fn delivered_lock_cancelled(_: &str, text: &str) -> String {
    put(text, "fence and fence ~= ARGV[2]", "fence")
}

fn attempt_not_undone(_: &str, text: &str) -> String {
    put(text, "fence and fence ~= ARGV[2]", "false")
}

pub(crate) fn of_fixed_expiries() -> Vec<Control> {
    use Bug::{Logic, Scripts};
    const CUT: &[Rule] = &[Rule::LeaseTimes, Rule::Exclusion];
    let (offers, changes) = ("offers that lapse", "an expiry that changes");
    let (endless, chosen) = ("locks without an expiry", "two who choose the same token");
    vec![
        control("the cap applied to a fixed expiry", changes, Scripts(fixed_expiry_capped), CUT)
            .needing(&[Fault::ProlongOutside]),
        control(
            "the same chosen token taken for success",
            chosen,
            Scripts(same_value_succeeds),
            &[Rule::Store, Rule::LeaseTimes, Rule::Exclusion],
        )
        .needing(&[]),
        control(
            "a late change of the expiry that undoes a later one",
            "changes of an expiry on a bad network",
            Scripts(late_change_applied),
            CUT,
        ),
        control("a claim of another's lock", offers, Scripts(lapsed_offer_claimed), CUT)
            .needing(&[]),
        control(
            "a cancel for a straggler that frees the caller's lock",
            endless,
            Scripts(delivered_lock_cancelled),
            CUT,
        )
        .needing(&[Fault::Reset]),
        control(
            "a fixed expiry that is not undone",
            endless,
            Scripts(attempt_not_undone),
            &[Rule::Rest],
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
            &[Rule::Offer],
        )
        .needing(&[]),
        control(
            "an acquire that returns a lease that has ended",
            "callers that run late",
            Logic(PlantedBug::EndedLeaseAccepted),
            &[Rule::Fresh],
        )
        .needing(&[]),
    ]
}
