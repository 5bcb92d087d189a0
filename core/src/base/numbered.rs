//! A compact map for ids that mostly increase. The WebAssembly module has a dozen such maps, and a
//! `BTreeMap` for each would make up a fifth of its size.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::base::ids::Id;

/// A sorted map whose keys are usually inserted in increasing order. Appending and removing take
/// amortized constant time, apart from the lookup, which takes logarithmic time.
pub(crate) struct Numbered<K, T> {
    /// Sorted by key. The value is `None` where an entry was removed, which leaves a gap. Of
    /// entries with the same key, all but the last are gaps.
    entries: Vec<(K, Option<T>)>,
    gaps: usize,
}

/// The minimum number of gaps before the entries are compacted.
const MIN_GAPS_TO_COMPACT: usize = 16;

impl<K, T> Default for Numbered<K, T> {
    fn default() -> Self {
        Self { entries: Vec::new(), gaps: 0 }
    }
}

impl<K: Copy + Ord, T> Numbered<K, T> {
    fn find(&self, key: &K) -> Result<usize, usize> {
        // Fast path: the key is usually the last one, or greater.
        match self.entries.last() {
            None => Err(0),
            Some((last, _)) if last < key => Err(self.entries.len()),
            Some((last, _)) if last == key => Ok(self.entries.len() - 1),
            Some(_) => {
                let after = self.entries.partition_point(|(known, _)| known <= key);
                after.checked_sub(1).filter(|&at| self.entries[at].0 == *key).ok_or(after)
            }
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&T> {
        let at = self.find(key).ok()?;
        self.entries[at].1.as_ref()
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut T> {
        let at = self.find(key).ok()?;
        self.entries[at].1.as_mut()
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    /// Inserts a value, replacing the previous one with this key.
    pub(crate) fn insert(&mut self, key: K, value: T) {
        if self.entries.last().is_none_or(|(last, _)| *last < key) {
            return self.entries.push((key, Some(value)));
        }
        let at = self.find(&key).unwrap_or_else(|at| self.open_gap(at));
        let (_, before) = std::mem::replace(&mut self.entries[at], (key, Some(value)));
        self.gaps -= usize::from(before.is_none());
    }

    /// Makes the entry at this index a gap, and returns the index. Keys of several kinds increase
    /// side by side, so spare gaps save the next inserts from moving all later entries again.
    fn open_gap(&mut self, at: usize) -> usize {
        if let (next, Some(_)) = self.entries[at] {
            let moved = self.entries.len() - at;
            #[cfg(test)]
            super::test_cost::count_steps(moved);
            let count = if self.gaps > self.entries.len() / 2 { 1 } else { moved.div_ceil(8) };
            self.entries.splice(at..at, (0..count).map(|_| (next, None)));
            self.gaps += count;
        }
        at
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<T> {
        let at = self.find(key).ok()?;
        // Values can be large, so each move of one counts.
        if self.gaps == 0 && at + 1 == self.entries.len() {
            return self.entries.pop()?.1;
        }
        let removed = self.entries[at].1.take()?;
        self.gaps += 1;
        while self.entries.last().is_some_and(|(_, value)| value.is_none()) {
            self.entries.truncate(self.entries.len() - 1);
            self.gaps -= 1;
        }
        if self.gaps >= MIN_GAPS_TO_COMPACT && self.gaps > self.entries.len() / 2 {
            self.entries.retain(|(_, value)| value.is_some());
            self.gaps = 0;
        }
        Some(removed)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &T)> {
        self.entries.iter().filter_map(|(key, value)| {
            #[cfg(test)]
            super::test_cost::count_steps(1);
            Some((key, value.as_ref()?))
        })
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut T)> {
        self.entries.iter_mut().filter_map(|(key, value)| Some((&*key, value.as_mut()?)))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len() - self.gaps
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl<K: Copy + Ord + fmt::Debug, T: fmt::Debug> fmt::Debug for Numbered<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Maps names to ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names<I>(FxHashMap<Arc<str>, u32>, PhantomData<I>);

impl<I: Id> Names<I> {
    pub(crate) fn get(&self, name: &str) -> Option<I> {
        self.0.get(name).copied().map(I::from_number)
    }

    pub(crate) fn insert(&mut self, name: Arc<str>, id: I) {
        self.0.insert(name, id.number());
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

#[cfg(feature = "model")]
impl<I> std::hash::Hash for Names<I> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.0, state);
    }
}

#[cfg(feature = "model")]
mod model {
    use std::hash::{Hash, Hasher};

    use super::Numbered;

    impl<K: Clone, T: Clone> Clone for Numbered<K, T> {
        fn clone(&self) -> Self {
            Self { entries: self.entries.clone(), gaps: self.gaps }
        }
    }

    impl<K: Copy + Ord, T: PartialEq> PartialEq for Numbered<K, T> {
        fn eq(&self, other: &Self) -> bool {
            self.iter().eq(other.iter())
        }
    }

    impl<K: Copy + Ord, T: Eq> Eq for Numbered<K, T> {}

    impl<K: Copy + Ord + Hash, T: Hash> Hash for Numbered<K, T> {
        fn hash<H: Hasher>(&self, state: &mut H) {
            for entry in self.iter() {
                entry.hash(state);
            }
            state.write_u8(0xff);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn behaves_like_a_btree_map() {
        let (mut ours, mut tree) = (Numbered::default(), BTreeMap::new());
        let mut random = 7_u32;
        for step in 0..20_000_u32 {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let key = (random >> 16) % 300 + step / 50;
            if random & 0x8000 == 0 {
                ours.insert(key, step);
                tree.insert(key, step);
            } else {
                assert_eq!(ours.remove(&key), tree.remove(&key));
            }
            assert_eq!(ours.get(&key), tree.get(&key));
            assert_eq!(ours.is_empty(), tree.is_empty());
        }
        assert!(ours.iter().eq(tree.iter()));
        for key in tree.keys() {
            ours.remove(key);
        }
        assert!(ours.is_empty() && ours.entries.is_empty());
    }

    #[test]
    fn removed_entries_are_compacted() {
        let mut ours = Numbered::default();
        ours.insert(0, ());
        for key in 1..100_000 {
            ours.insert(key, ());
            ours.remove(&(key - 1));
        }
        assert!(ours.entries.len() < 100, "{}", ours.entries.len());
    }
}
