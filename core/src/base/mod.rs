//! Plain types that every other module uses: errors, times, tokens, options and URLs.

pub(crate) mod clock;
pub(crate) mod count_text;
pub(crate) mod credentials;
pub(crate) mod detached;
pub(crate) mod error;
pub(crate) mod expiry;
pub(crate) mod file_text;
pub(crate) mod host;
pub(crate) mod ids;
pub(crate) mod impossible;
pub(crate) mod inspection;
pub(crate) mod label;
pub(crate) mod log;
pub mod log_forwarder;
pub(crate) mod log_record;
pub(crate) mod measurement;
pub(crate) mod mode;
pub(crate) mod numbered;
pub(crate) mod options;
pub(crate) mod panics;
pub(crate) mod password_origin;
pub(crate) mod percent;
pub(crate) mod platform;
pub(crate) mod recovery_pause;
pub(crate) mod shown_names;
pub(crate) mod sync;
#[cfg(test)]
pub(crate) mod test_cost;
pub(crate) mod time_text;
pub(crate) mod tls;
pub(crate) mod token;
pub(crate) mod unhashed;
pub(crate) mod url;

use std::future::Future;
use std::pin::Pin;

/// A boxed, type-erased future.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Hashes a map's entries, independently of their iteration order.
#[cfg(feature = "model")]
pub(crate) fn hash_map<K, V, S>(
    map: &std::collections::HashMap<K, V, S>,
    state: &mut impl std::hash::Hasher,
) where
    K: std::hash::Hash + Ord,
    V: std::hash::Hash,
{
    let mut entries: Vec<_> = map.iter().collect();
    entries.sort_unstable_by_key(|(key, _)| *key);
    std::hash::Hash::hash(&entries, state);
}

#[cfg(all(test, feature = "model"))]
mod tests {
    use std::collections::HashMap;
    use std::hash::{DefaultHasher, Hasher};

    use super::*;

    fn hash(map: &HashMap<u64, &str>) -> u64 {
        let mut hasher = DefaultHasher::new();
        hash_map(map, &mut hasher);
        hasher.finish()
    }

    #[test]
    fn a_maps_hash_is_that_of_its_entries_in_any_order() {
        let entries = || (0..100).map(|key| (key, "value"));
        let (up, mut down): (HashMap<_, _>, HashMap<_, _>) =
            (entries().collect(), entries().rev().collect());
        assert_eq!(hash(&up), hash(&down));
        down.insert(7, "another");
        assert_ne!(hash(&up), hash(&down));
    }
}
