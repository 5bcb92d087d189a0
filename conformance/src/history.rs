//! Records when each client claimed to hold each lock. In every scenario, two claims on one lock
//! may overlap only if both are shared, and fencing tokens must grow in the order of the claims.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The interval during which a client believed that it held a lease. Times are in ns on the boot
/// clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The name of the driver that held the lease.
    pub party: String,
    /// The fencing token. Other libraries' clients have none.
    pub fence: Option<u64>,
    /// When `acquire` returned.
    pub from: u64,
    /// When the lease expired, its release began or its loss was reported, whichever came first.
    pub until: u64,
    /// Which other claims may overlap with this one.
    pub sharing: HoldMode,
}

/// The mode in which a lock is held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HoldMode {
    /// Exclusive.
    #[default]
    Exclusive,
    /// Shared with other readers.
    Shared,
    /// One slot of a semaphore, which excludes only holders of the same slot.
    Slot(u64),
}

impl HoldMode {
    /// Whether claims in these two modes may overlap.
    pub fn is_compatible_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Shared, Self::Shared) => true,
            (Self::Slot(one), Self::Slot(other)) => one != other,
            _ => false,
        }
    }

    /// Parses the output of [`Display`](std::fmt::Display).
    pub fn named(text: &str) -> Option<Self> {
        match text {
            "no" => Some(Self::Exclusive),
            "reads" => Some(Self::Shared),
            slot => slot.strip_prefix("slot-")?.parse().ok().map(Self::Slot),
        }
    }
}

impl std::fmt::Display for HoldMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exclusive => f.write_str("no"),
            Self::Shared => f.write_str("reads"),
            Self::Slot(slot) => write!(f, "slot-{slot}"),
        }
    }
}

/// The claims of one scenario, by lock.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<Records>>);

#[derive(Debug, Default)]
struct Records {
    claims: BTreeMap<String, Vec<Claim>>,
    /// How many of a lock's first claims may overlap with others.
    overlap_allowed: BTreeMap<String, usize>,
    ignored: Vec<String>,
    /// When each party was killed or closed, for claims that are recorded later.
    ends: Vec<(String, u64)>,
}

/// A handle to a recorded claim, through which its end is updated.
#[derive(Clone, Debug)]
pub struct ClaimHandle {
    history: History,
    lock: String,
    index: usize,
}

impl History {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a claim.
    pub fn record(&self, lock: &str, mut claim: Claim) -> ClaimHandle {
        let mut records = self.records();
        for (party, at) in &records.ends {
            if *party == claim.party && *at >= claim.from {
                claim.until = claim.until.min(*at);
            }
        }
        let of_lock = records.claims.entry(lock.to_owned()).or_default();
        of_lock.push(claim);
        ClaimHandle { history: self.clone(), lock: lock.to_owned(), index: of_lock.len() - 1 }
    }

    /// Ends all of a party's claims at `at`, including those that are recorded later.
    pub fn end_all(&self, party: &str, at: u64) {
        let mut records = self.records();
        records.ends.push((party.to_owned(), at));
        for claim in records.claims.values_mut().flatten() {
            if claim.party == party {
                claim.until = claim.until.min(at);
            }
        }
    }

    /// Lets the claims made so far on a lock overlap with others; fences must still grow. Call this
    /// before injecting a fault that voids mutual exclusion, as the history is also checked after a
    /// panic.
    pub fn allow_overlap(&self, lock: &str) {
        let mut records = self.records();
        let count = records.claims.get(lock).map_or(0, Vec::len);
        records.overlap_allowed.insert(lock.to_owned(), count);
    }

    /// Excludes a name from the check, for scenarios in which the parties mean different locks by
    /// it.
    pub fn ignore(&self, lock: &str) {
        self.records().ignored.push(lock.to_owned());
    }

    /// Checks that no claims overlap, and that fencing tokens grow.
    ///
    /// # Errors
    ///
    /// Describes the first violation.
    pub fn check(&self) -> Result<(), String> {
        let records = self.records();
        for (lock, all) in records.claims.iter().filter(|(lock, _)| !records.ignored.contains(lock))
        {
            let mut claims =
                all[records.overlap_allowed.get(lock).copied().unwrap_or(0)..].to_vec();
            claims.sort_by_key(|claim| claim.from);
            let mut held: Vec<&Claim> = Vec::new();
            for claim in &claims {
                held.retain(|other| other.until > claim.from);
                if let Some(other) =
                    held.iter().find(|other| !other.sharing.is_compatible_with(claim.sharing))
                {
                    return Err(format!(
                        "two holders of {lock:?} at once: {other:?} and {claim:?}"
                    ));
                }
                held.push(claim);
            }
            // Shared holders may learn of their grants out of order, so their tokens only have to
            // exceed that of the last exclusive holder.
            let (mut last_fence, mut last_exclusive) = (0, 0);
            let mut claims = all.clone();
            claims.sort_by_key(|claim| claim.from);
            for claim in &claims {
                let Some(fence) = claim.fence else { continue };
                let is_exclusive = claim.sharing == HoldMode::Exclusive;
                if fence <= if is_exclusive { last_fence } else { last_exclusive } {
                    return Err(format!("the fence of {lock:?} fell: {claims:?}"));
                }
                last_fence = last_fence.max(fence);
                if is_exclusive {
                    last_exclusive = fence;
                }
            }
        }
        Ok(())
    }
}

impl ClaimHandle {
    fn change(&self, change: impl FnOnce(&mut Claim)) {
        let mut records = self.history.records();
        let claim =
            records.claims.get_mut(&self.lock).and_then(|of_lock| of_lock.get_mut(self.index));
        if let Some(claim) = claim {
            change(claim);
        }
    }

    /// Returns the claim's current end.
    pub fn until(&self) -> u64 {
        let records = self.history.records();
        let claim = records.claims.get(&self.lock).and_then(|of_lock| of_lock.get(self.index));
        claim.map_or(0, |claim| claim.until)
    }

    /// Extends the claim to `until`, unless it already ends later.
    pub fn extend_to(&self, until: u64) {
        self.change(|claim| claim.until = claim.until.max(until));
    }

    /// Ends the claim at `at`, unless it already ends earlier.
    pub fn end(&self, at: u64) {
        self.change(|claim| claim.until = claim.until.min(at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(fence: u64, from: u64, until: u64) -> Claim {
        let fence = Some(fence);
        let party = "a".to_owned();
        Claim { party, fence, from, until, sharing: HoldMode::Exclusive }
    }

    #[test]
    fn claims_that_follow_each_other_are_fine() {
        let history = History::default();
        history.record("x", claim(2, 20, 30));
        history.record("x", claim(1, 10, 20));
        history.record("y", claim(1, 10, 30));
        assert_eq!(history.check(), Ok(()));
    }

    #[test]
    fn overlaps_and_falling_fences_are_found() {
        let overlap = History::default();
        overlap.record("x", claim(1, 10, 21));
        overlap.record("x", claim(2, 20, 30));
        assert!(overlap.check().is_err());
        overlap.allow_overlap("x");
        assert_eq!(overlap.check(), Ok(()));

        let falling = History::default();
        falling.record("x", claim(2, 10, 20));
        falling.record("x", claim(2, 30, 40));
        assert!(falling.check().is_err());
    }

    #[test]
    fn allow_overlap_covers_neither_later_claims_nor_fences() {
        let history = History::default();
        let forgotten = history.record("x", claim(1, 10, 100));
        history.allow_overlap("x");
        history.record("x", claim(2, 20, 40));
        assert_eq!(history.check(), Ok(()));
        forgotten.end(25);
        history.record("x", claim(3, 30, 50));
        assert!(history.check().is_err_and(|text| text.starts_with("two holders")));

        let falling = History::default();
        falling.record("x", claim(2, 10, 100));
        falling.allow_overlap("x");
        falling.record("x", claim(1, 20, 30));
        assert!(falling.check().is_err_and(|text| text.contains("fell")));
    }

    #[test]
    fn a_claim_recorded_after_its_holder_was_killed_ends_at_the_kill() {
        let history = History::default();
        history.end_all("a", 15);
        assert_eq!(history.record("x", claim(1, 10, 100)).until(), 15);
        assert_eq!(history.record("x", claim(2, 20, 100)).until(), 100);
    }

    #[test]
    fn only_compatible_modes_may_overlap() {
        let with = |sharing, fence, from| Claim { sharing, ..claim(fence, from, 30) };
        let (reads, slot) = (HoldMode::Shared, HoldMode::Slot);
        for (one, other, is_fine) in [
            (reads, reads, true),
            (slot(0), slot(1), true),
            (slot(1), slot(1), false),
            (reads, slot(0), false),
            (reads, HoldMode::Exclusive, false),
        ] {
            let history = History::default();
            history.record("x", with(one, 2, 10));
            history.record("x", with(other, 1, 20));
            assert_eq!(history.check().is_ok(), is_fine, "{one:?} {other:?}");
        }
    }

    #[test]
    fn a_claim_ends_where_its_holder_stops_claiming() {
        let history = History::default();
        let first = history.record("x", claim(1, 10, 100));
        first.end(20);
        history.record("x", claim(2, 20, 30));
        assert_eq!(history.check(), Ok(()));
        first.extend_to(25);
        assert!(history.check().is_err());
    }
}
