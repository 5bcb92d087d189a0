//! When each party claimed to hold each lock. Whatever a scenario is about, no two claims on one
//! lock may overlap unless both share it, and fences grow in the order of the claims.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One lease's claim: from when until when its holder was told that it is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Who claims.
    pub party: String,
    /// The fence; a foreign holder has none.
    pub fence: Option<u64>,
    /// ns on the boot clock, as all times here: when `acquire` had returned.
    pub from: u64,
    /// The end as it is known: of the lease, or when its release was begun or its loss told.
    pub until: u64,
    /// Who else may hold it.
    pub sharing: Sharing,
}

/// Who else may hold a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// Nobody.
    #[default]
    No,
    /// Whoever reads, too.
    Reads,
    /// Who has another slot.
    Slot(u64),
}

impl Sharing {
    /// Whether both may hold it.
    pub fn goes_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Reads, Self::Reads) => true,
            (Self::Slot(one), Self::Slot(other)) => one != other,
            _ => false,
        }
    }

    /// Reads what [`Display`](std::fmt::Display) has written.
    pub fn named(text: &str) -> Option<Self> {
        match text {
            "no" => Some(Self::No),
            "reads" => Some(Self::Reads),
            slot => slot.strip_prefix("slot-")?.parse().ok().map(Self::Slot),
        }
    }
}

impl std::fmt::Display for Sharing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::No => f.write_str("no"),
            Self::Reads => f.write_str("reads"),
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
    forgiven: BTreeMap<String, usize>,
    ignored: Vec<String>,
    /// When each party was killed or closed, for claims that are recorded later.
    ends: Vec<(String, u64)>,
}

/// A claim in its history.
#[derive(Clone, Debug)]
pub struct Entry {
    history: History,
    lock: String,
    index: usize,
}

impl History {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a claim.
    pub fn note(&self, lock: &str, mut claim: Claim) -> Entry {
        let mut records = self.records();
        for (party, at) in &records.ends {
            if *party == claim.party && *at >= claim.from {
                claim.until = claim.until.min(*at);
            }
        }
        let of_lock = records.claims.entry(lock.to_owned()).or_default();
        of_lock.push(claim);
        Entry { history: self.clone(), lock: lock.to_owned(), index: of_lock.len() - 1 }
    }

    /// A party claims nothing from then on.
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
    /// before breaking the promise's assumptions, as the history is also checked after a panic.
    pub fn forgive(&self, lock: &str) {
        let mut records = self.records();
        let count = records.claims.get(lock).map_or(0, Vec::len);
        records.forgiven.insert(lock.to_owned(), count);
    }

    /// Leaves a name out of the check, because the parties mean different locks by it.
    pub fn ignore(&self, lock: &str) {
        self.records().ignored.push(lock.to_owned());
    }

    /// Looks for two claims that overlap, and for fences that do not grow.
    ///
    /// # Errors
    ///
    /// A text that shows them.
    pub fn check(&self) -> Result<(), String> {
        let records = self.records();
        for (lock, all) in records.claims.iter().filter(|(lock, _)| !records.ignored.contains(lock))
        {
            let mut claims = all[records.forgiven.get(lock).copied().unwrap_or(0)..].to_vec();
            claims.sort_by_key(|claim| claim.from);
            let mut held: Vec<&Claim> = Vec::new();
            for claim in &claims {
                held.retain(|other| other.until > claim.from);
                if let Some(other) =
                    held.iter().find(|other| !other.sharing.goes_with(claim.sharing))
                {
                    return Err(format!("two held {lock:?} at once: {other:?} and {claim:?}"));
                }
                held.push(claim);
            }
            // Who shares a lock may hear of it later than another who was let in after it.
            let (mut last_fence, mut last_alone) = (0, 0);
            let mut claims = all.clone();
            claims.sort_by_key(|claim| claim.from);
            for claim in &claims {
                let Some(fence) = claim.fence else { continue };
                let is_alone = claim.sharing == Sharing::No;
                if fence <= if is_alone { last_fence } else { last_alone } {
                    return Err(format!("the fence of {lock:?} fell: {claims:?}"));
                }
                last_fence = last_fence.max(fence);
                if is_alone {
                    last_alone = fence;
                }
            }
        }
        Ok(())
    }
}

impl Entry {
    fn change(&self, change: impl FnOnce(&mut Claim)) {
        let mut records = self.history.records();
        let claim =
            records.claims.get_mut(&self.lock).and_then(|of_lock| of_lock.get_mut(self.index));
        if let Some(claim) = claim {
            change(claim);
        }
    }

    /// The end of the claim, as it is known.
    pub fn until(&self) -> u64 {
        let records = self.history.records();
        let claim = records.claims.get(&self.lock).and_then(|of_lock| of_lock.get(self.index));
        claim.map_or(0, |claim| claim.until)
    }

    /// The holder was told that the lease lasts until then.
    pub fn prolong(&self, until: u64) {
        self.change(|claim| claim.until = claim.until.max(until));
    }

    /// The holder claims nothing from then on.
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
        Claim { party, fence, from, until, sharing: Sharing::No }
    }

    #[test]
    fn claims_that_follow_each_other_are_fine() {
        let history = History::default();
        history.note("x", claim(2, 20, 30));
        history.note("x", claim(1, 10, 20));
        history.note("y", claim(1, 10, 30));
        assert_eq!(history.check(), Ok(()));
    }

    #[test]
    fn overlaps_and_falling_fences_are_found() {
        let overlap = History::default();
        overlap.note("x", claim(1, 10, 21));
        overlap.note("x", claim(2, 20, 30));
        assert!(overlap.check().is_err());
        overlap.forgive("x");
        assert_eq!(overlap.check(), Ok(()));

        let falling = History::default();
        falling.note("x", claim(2, 10, 20));
        falling.note("x", claim(2, 30, 40));
        assert!(falling.check().is_err());
    }

    #[test]
    fn forgiveness_covers_neither_later_claims_nor_fences() {
        let history = History::default();
        let forgotten = history.note("x", claim(1, 10, 100));
        history.forgive("x");
        history.note("x", claim(2, 20, 40));
        assert_eq!(history.check(), Ok(()));
        forgotten.end(25);
        history.note("x", claim(3, 30, 50));
        assert!(history.check().is_err_and(|text| text.starts_with("two held")));

        let falling = History::default();
        falling.note("x", claim(2, 10, 100));
        falling.forgive("x");
        falling.note("x", claim(1, 20, 30));
        assert!(falling.check().is_err_and(|text| text.contains("fell")));
    }

    #[test]
    fn a_claim_recorded_after_its_holder_was_killed_ends_at_the_kill() {
        let history = History::default();
        history.end_all("a", 15);
        assert_eq!(history.note("x", claim(1, 10, 100)).until(), 15);
        assert_eq!(history.note("x", claim(2, 20, 100)).until(), 100);
    }

    #[test]
    fn who_shares_may_overlap_with_who_shares() {
        let with = |sharing, fence, from| Claim { sharing, ..claim(fence, from, 30) };
        let (reads, slot) = (Sharing::Reads, Sharing::Slot);
        for (one, other, is_fine) in [
            (reads, reads, true),
            (slot(0), slot(1), true),
            (slot(1), slot(1), false),
            (reads, slot(0), false),
            (reads, Sharing::No, false),
        ] {
            let history = History::default();
            history.note("x", with(one, 2, 10));
            history.note("x", with(other, 1, 20));
            assert_eq!(history.check().is_ok(), is_fine, "{one:?} {other:?}");
        }
    }

    #[test]
    fn a_claim_ends_where_its_holder_stops_claiming() {
        let history = History::default();
        let first = history.note("x", claim(1, 10, 100));
        first.end(20);
        history.note("x", claim(2, 20, 30));
        assert_eq!(history.check(), Ok(()));
        first.prolong(25);
        assert!(history.check().is_err());
    }
}
