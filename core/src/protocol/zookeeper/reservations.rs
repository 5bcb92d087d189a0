//! Which claim may take which slot of a semaphore. The table is the data of the lock's node.
//!
//! A fence dates from when its claim joined the queue. So a slot's fences grow only if its holders
//! follow each other in the queue's order, and a quick claim must not use the slot that a slow one
//! ahead of it will take. Therefore a claim reserves slots for all claims that may hold the lock, in
//! that order, before it takes its own. No claim waits for a slow one.
//!
//! Claims are named by their nodes' sequence numbers. The table only orders a slot's holders: the
//! slot's own node excludes them.

use std::fmt;

use rustc_hash::FxHashSet;

const PREFIX: &str = "fencelock slots:";
/// Marks an entry whose claim has moved to another slot.
const GIVEN_UP: &str = "~";

/// The last claim for which a slot was reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    claim: i64,
    is_given_up: bool,
}

/// The entries by slot. Slots that were never reserved are missing at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Reservations(Vec<Entry>);

impl fmt::Display for Reservations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        self.0.iter().try_for_each(|entry| {
            write!(f, " {}{}", if entry.is_given_up { GIVEN_UP } else { "" }, entry.claim)
        })
    }
}

impl Reservations {
    /// Reads the data of a lock's node; `None` if another program has written it.
    pub(super) fn parse(data: &[u8]) -> Option<Self> {
        if data.is_empty() {
            return Some(Self::default());
        }
        let words = std::str::from_utf8(data).ok()?.strip_prefix(PREFIX)?.split_whitespace();
        let entry = |word: &str| {
            let rest = word.strip_prefix(GIVEN_UP);
            Some(Entry { claim: rest.unwrap_or(word).parse().ok()?, is_given_up: rest.is_some() })
        };
        words.map(entry).collect::<Option<_>>().map(Self)
    }

    pub(super) fn slot_of(&self, claim: i64) -> Option<u16> {
        let slot = self.0.iter().position(|entry| entry.claim == claim && !entry.is_given_up)?;
        u16::try_from(slot).ok()
    }

    /// Reserves the lowest free slot for each holder that has none. `holders` are the claims that
    /// may hold the lock, in order, from a queue that was read after this table.
    ///
    /// A holder has fewer claims ahead of it than its number of slots, and only those have
    /// reservations before it. So its slot is below that number.
    pub(super) fn reserve_for(&mut self, holders: &[i64]) {
        let kept = self.0.iter().filter(|entry| !entry.is_given_up);
        let mut reserved: FxHashSet<i64> = kept.map(|entry| entry.claim).collect();
        let mut slot = 0;
        for &claim in holders {
            if reserved.insert(claim) {
                while !self.is_free_for(slot, claim, holders) {
                    slot += 1;
                }
                self.set(slot, claim);
            }
        }
    }

    /// Moves a claim to one of the `usable` slots, as the node of its own slot still belongs to a
    /// claim that was released by force. Returns false if no slot can be used.
    pub(super) fn move_away(&mut self, claim: i64, usable: &[u16], holders: &[i64]) -> bool {
        let Some(own) = self.slot_of(claim).map(usize::from) else { return false };
        let mut slots = usable.iter().map(|&slot| usize::from(slot));
        let Some(free) = slots.find(|&slot| self.is_free_for(slot, claim, holders)) else {
            return false;
        };
        self.0[own].is_given_up = true;
        self.set(free, claim);
        true
    }

    /// Whether no holder has reserved the slot, and no claim behind this one has ever done so.
    fn is_free_for(&self, slot: usize, claim: i64, holders: &[i64]) -> bool {
        self.0.get(slot).is_none_or(|last| {
            last.claim <= claim && (last.is_given_up || holders.binary_search(&last.claim).is_err())
        })
    }

    fn set(&mut self, slot: usize, claim: i64) {
        let entry = Entry { claim, is_given_up: false };
        match self.0.get_mut(slot) {
            Some(old) => *old = entry,
            None => self.0.push(entry),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(entries: &str) -> Reservations {
        Reservations::parse(format!("{PREFIX} {entries}").as_bytes()).unwrap()
    }

    #[test]
    fn only_our_own_text_is_a_table() {
        assert_eq!(table("7 ~9").to_string(), "fencelock slots: 7 ~9");
        assert_eq!(Reservations::parse(b""), Some(table("")));
        for foreign in [&b"10.0.0.7"[..], b"fencelock slots: x", b"\xff"] {
            assert_eq!(Reservations::parse(foreign), None);
        }
    }

    #[test]
    fn later_claims_leave_a_slow_one_its_slot() {
        let mut slots = table("0 1 2");
        slots.reserve_for(&[2, 3, 4]);
        assert_eq!(slots, table("3 4 2"));
        slots.reserve_for(&[3, 5]);
        assert_eq!(slots, table("3 5 2"));
    }

    #[test]
    fn a_claim_moves_only_to_a_slot_that_no_later_claim_has_had() {
        let mut slots = table("5 6 7");
        assert!(!slots.move_away(5, &[1, 2], &[5, 6]));
        assert!(slots.move_away(5, &[1, 2, 3], &[5, 6]));
        assert_eq!(slots, table("~5 6 7 5"));
        slots.reserve_for(&[5, 6, 8]);
        assert_eq!(slots, table("8 6 7 5"));
    }
}
