//! The names of Leases, holders and annotations.

use crate::base::token::Token;
use crate::base::url::is_dns_label;

/// The annotation with the last fencing token.
pub(super) const FENCE: &str = "fencelock/fence";
/// The annotation with the lock's name, including the client's prefix.
pub(super) const NAME: &str = "fencelock/name";
/// The annotations with the holder's label, and its TTL in ms.
pub(super) const LABEL: &str = "fencelock/label";
pub(super) const TTL: &str = "fencelock/ttl";
/// The annotation with the time at which a full queue was last cleared, in µs since 1970.
pub(super) const CLEARED: &str = "fencelock/cleared";
/// How the annotation of a waiter begins. Its id follows.
pub(super) const WAITER: &str = "waiter.fencelock/";
/// The label of a Lease that fencelock has created: the earliest time at which it may be deleted,
/// in seconds since 1970.
pub(super) const TIDY_AFTER: &str = "fencelock/tidy-after";
/// The label with the id of the client that last took the Lease, by which it watches many at once.
pub(super) const CLIENT: &str = "fencelock/client";
/// How our `holderIdentity` begins. The claim's id follows.
pub(super) const HOLDER: &str = "fl1-";
/// What separates the id in a `holderIdentity` from the name of the holder's host, if it has one.
pub(super) const HOST_SEPARATOR: char = '_';

/// How many characters of a lock's name stay readable in the name of its Lease.
const READABLE_CHARS: usize = 40;

fn hash(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

/// Identifies a claim in a Lease, whose readers must not learn the owner token.
pub(super) fn id_of(token: &Token) -> String {
    hash(token.as_bytes())
}

/// The `holderIdentity` of a claim. The id is first, as it alone says who holds the lock.
pub(super) fn identity_of(token: &Token, host: Option<&str>) -> String {
    let host = host.map_or_default(|host| format!("{HOST_SEPARATOR}{host}"));
    format!("{HOLDER}{}{host}", id_of(token))
}

/// Shortens an id for display, as on Redis.
pub(super) fn short_id(id: &str) -> String {
    id.chars().take(8).collect()
}

/// The displayed id of a `holderIdentity`.
pub(super) fn holder_id(holder: &str) -> String {
    holder.strip_prefix(HOLDER).map_or_else(|| short_id(&hash(holder.as_bytes())), short_id)
}

pub(super) fn is_object_name(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_dns_label)
}

/// The name of a lock's Lease. A valid name stays as it is, so that client-go can share the lock.
pub(super) fn object_name(lock: &str) -> String {
    if is_object_name(lock) {
        return lock.to_owned();
    }
    let words = lock.split(|letter: char| !letter.is_ascii_alphanumeric());
    let mut readable = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    readable.truncate(READABLE_CHARS);
    let name = format!("{}-{}", readable.trim_end_matches('-'), hash(lock.as_bytes()));
    name.trim_start_matches('-').to_ascii_lowercase()
}
