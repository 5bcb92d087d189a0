//! Formats a run's outcome as text, and as JSON for `scripts/build/torture_page.py`.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::check::Verdict;
use crate::run::{Config, Outcome};

fn seconds(ns: u64) -> String {
    format!("{}.{:03} s", ns / 1_000_000_000, ns / 1_000_000 % 1000)
}

/// Returns the work tree's commit, or `unknown` without git.
fn commit() -> String {
    let mut git = std::process::Command::new("git");
    git.args(["rev-parse", "--short=12", "HEAD"]).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = git.output().ok().filter(|output| output.status.success());
    let text = output.and_then(|output| String::from_utf8(output.stdout).ok());
    text.map_or_else(|| "unknown".to_owned(), |text| text.trim().to_owned())
}

/// Formats the outcome as JSON.
pub fn json(config: &Config, outcome: &Outcome) -> Value {
    let v = &outcome.verdict;
    let recovery = v
        .worst_recovery
        .as_ref()
        .map(|worst| json!({"took_ns": worst.took, "bound_ns": worst.bound, "after": worst.after}));
    let growth = v.growth.as_ref().map(|growth| {
        json!({
            "driver": growth.driver,
            "descriptors": [growth.descriptors.0, growth.descriptors.1],
            "memory_kib": [growth.memory_kib.0, growth.memory_kib.1],
        })
    });
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "commit": commit(),
        "backend": config.backend.name(),
        "server": outcome.server,
        "seed": config.seed,
        "seconds": config.time.as_secs(),
        "processes": config.processes * config.languages.len(),
        "languages": config.languages.iter().map(|language| language.name).collect::<Vec<_>>(),
        "drivers_started": v.drivers,
        "operations": v.operations,
        "asks": v.requests,
        "grants": v.grants,
        "refused": v.refused,
        "looks": v.held_checks,
        "faults": v.faults,
        "losses": v.losses,
        "overlaps_inside": v.overlaps_inside,
        "overlaps_outside": v.overlaps_outside,
        "overlaps_refused": v.overlaps_refused,
        "overlaps_accepted": v.overlaps_accepted,
        "writes": v.writes,
        "refused_old": v.refused_stale,
        "lost_updates_unfenced": v.lost_updates,
        "checked": v.checked,
        "checked_refused": v.checked_refused,
        "recoveries": v.recoveries,
        "worst_recovery": recovery,
        "orders": v.order_checks,
        "ends": v.expiry_checks,
        "worst_telling_ns": v.worst_loss_delay,
        "growth": growth,
        "stalls": {"count": v.stalls.0, "ns": v.stalls.1},
        "violations": v.violations,
    })
}

/// Formats the outcome as text.
pub fn text(config: &Config, outcome: &Outcome) -> String {
    format!(
        "torture: fencelock {} on {}, seed {}, {} s, {} processes\n{}",
        env!("CARGO_PKG_VERSION"),
        outcome.server,
        config.seed,
        config.time.as_secs(),
        config.processes * config.languages.len(),
        verdict(&outcome.verdict),
    )
}

/// Formats a verdict as text.
pub fn verdict(v: &Verdict) -> String {
    let mut out = String::new();
    let mut line = |text: String| {
        // Writing to a String cannot fail.
        let _ = writeln!(out, "{text}");
    };
    let faults: u64 = v.faults.values().sum();
    line(format!(
        "operations        {} ({} acquires, {} granted)",
        v.operations, v.requests, v.grants
    ));
    line(format!("not granted       {:?}", v.refused));
    line(format!("faults            {faults}: {:?}", v.faults));
    line(format!("losses reported   {:?}", v.losses));
    line(format!("overlaps          {} within the assumptions", v.overlaps_inside));
    line(format!(
        "                  {} outside them; the older holder's write was rejected in {}, \
         and accepted in {}",
        v.overlaps_outside, v.overlaps_refused, v.overlaps_accepted
    ));
    line(format!(
        "stores            {} writes accepted, {} reads and writes of older holders rejected; \
         without a fence {} updates were lost",
        v.writes, v.refused_stale, v.lost_updates
    ));
    if v.checked > 0 {
        let (committed, refused) = (v.checked, v.checked_refused);
        line(format!("fencelock.check   {committed} transactions committed, {refused} refused"));
    }
    if let Some(worst) = &v.worst_recovery {
        line(format!(
            "recovery          {} checked, worst {} of {} allowed, after {}",
            v.recoveries,
            seconds(worst.took),
            seconds(worst.bound),
            worst.after
        ));
    }
    line(format!("order             {} grants checked against a later waiter", v.order_checks));
    line(format!(
        "expiries          {} of leases without renewal, reported at most {} late",
        v.expiry_checks,
        seconds(v.worst_loss_delay)
    ));
    if let Some(growth) = &v.growth {
        line(format!("growth            at most {growth:?}"));
    }
    line(format!("machine           stalled {} times, {}", v.stalls.0, seconds(v.stalls.1)));
    for violation in &v.violations {
        line(format!("VIOLATION         {violation}"));
    }
    line(if v.violations.is_empty() {
        "torture: no violations".to_owned()
    } else {
        format!("torture: {} violations", v.violations.len())
    });
    out
}
