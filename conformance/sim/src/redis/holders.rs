//! Reads who holds a lock, and who waits for it, directly from the servers' data.

use std::time::Duration;

use fencelock::model::slot_of;
use fencelock_reference::{Bytes, Data, Keyspace};

use super::{Redis, Topology};
use crate::deployment::{Entry, Holder, LockState};
use crate::io::START;
use crate::network::NodeId;

/// The scores in the set of sharers are the end of a lease in ms times this, plus its slot.
pub(super) const SLOT_RANGE: i64 = 1_024;

/// The part of a text after its first `words`.
fn label_after(words: usize, text: &str) -> &str {
    text.splitn(words + 1, ' ').nth(words).unwrap_or_default()
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

fn side_key(lock: &str, suffix: &str) -> String {
    if lock.contains('{') {
        format!("{lock}:flt:{suffix}")
    } else {
        format!("{{{lock}}}:fl:{suffix}")
    }
}

/// The value and the last ms of a lock's key as the guard would rebuild it: from a record without an
/// expiry, and from the last end in `h`.
pub(super) fn evicted_holder(keyspace: &Keyspace, lock: &str) -> Option<(Bytes, i64)> {
    let record = keyspace.entry(side_key(lock, "f")).filter(|record| record.expires.is_none())?;
    let (Data::Text(record), Data::Zset(ends)) =
        (&record.data, &keyspace.entry(side_key(lock, "h"))?.data)
    else {
        return None;
    };
    let owner = text(record).split(' ').nth(2).filter(|owner| owner.starts_with("fl1-"))?;
    Some((owner.as_bytes().into(), ends.last()?.0 / SLOT_RANGE))
}

impl Redis {
    /// A lock, as the primaries of its slot have it.
    pub(super) fn state_of(&self, lock: &str, now: Duration) -> LockState {
        let (shard, target) = match self.topology {
            Topology::Cluster => self.slots.shards_of(slot_of(lock)),
            _ => (slot_of(lock) % self.shards.len(), None),
        };
        let clock = i64::try_from((START + now).as_micros()).unwrap_or(0) + self.clock_offset;
        // A key exists during the whole ms of its expiry.
        let end = |last_ms: i64| {
            let rest = u64::try_from((last_ms + 1) * 1_000 - clock).ok().filter(|rest| *rest > 0);
            rest.map(|rest| now + Duration::from_micros(rest))
        };
        let get = |key: &str| {
            let mut nodes = [Some(shard), target].into_iter().flatten();
            let found =
                nodes.find_map(|at| self.servers[self.shards[at].primary].keyspace.entry(key))?;
            Some((&found.data, found.expires.map_or(Some(Duration::MAX), end)?))
        };
        let part = |suffix: &str| get(&side_key(lock, suffix)).map(|(data, _)| data);
        let field = |hash: Option<&Data>, token: &[u8], words| match hash {
            Some(Data::Hash(hash)) => {
                hash.get(token).map(|it| label_after(words, text(it)).to_owned())
            }
            _ => None,
        };
        // A note on a grant begins with its fencing token.
        let holder = |id, note: &str, words, until| Entry {
            fence: note.split(' ').next().and_then(|fence| fence.parse().ok()),
            slot: Some(0),
            ..Entry::holder(id, label_after(words, note), until)
        };
        let evicted = || {
            let mut nodes = [Some(shard), target].into_iter().flatten();
            let (token, last) = nodes.find_map(|at| {
                evicted_holder(&self.servers[self.shards[at].primary].keyspace, lock)
            })?;
            Some((Data::Text(token), end(last)?))
        };
        let key = get(lock).map(|(data, until)| (data.clone(), until)).or_else(evicted);
        let mut entries = Vec::new();
        match key {
            Some((Data::Text(value), until)) if value.starts_with(b"fl1-=:") => {
                let (Some(Data::Zset(sharers)), notes) = (part("h"), part("i")) else {
                    // The sharers were deleted, and the lock stays taken without them.
                    return LockState {
                        entries: vec![Entry::holder("", "", until)],
                        is_frozen: true,
                        ..LockState::default()
                    };
                };
                entries.extend(sharers.iter().filter_map(|(score, token)| {
                    let note = field(notes, token, 0).unwrap_or_default();
                    let entry = holder(text(token), &note, 2, end(score / SLOT_RANGE)?.min(until));
                    Some(Entry { slot: u16::try_from(score % SLOT_RANGE).ok(), ..entry })
                }));
            }
            Some((Data::Text(value), until)) => {
                let record =
                    if let Some(Data::Text(record)) = part("f") { text(record) } else { "" };
                let owner = label_after(2, record);
                let is_own = owner.starts_with(text(&value)) || owner.starts_with('~');
                entries.push(holder(text(&value), if is_own { record } else { "" }, 3, until));
            }
            _ => {}
        }
        if let Some(Data::Zset(queue)) = part("q") {
            let notes = part("w");
            let label = |token| field(notes, token, 3).unwrap_or_default();
            entries
                .extend(queue.iter().map(|(_, token)| Entry::waiter(text(token), &label(token))));
        }
        LockState { entries, is_frozen: target.is_some(), ..LockState::default() }
    }

    /// The exclusive holder of a lock, as one server has it.
    pub(super) fn holder_on(&self, node: NodeId, lock: &str, now: Duration) -> Option<Holder> {
        let keyspace = &self.servers[node].keyspace;
        let clock = (i64::try_from((START + now).as_micros()).ok()? + self.clock_offset) / 1_000;
        let (token, last) = match keyspace.entry(lock) {
            Some(entry) => (keyspace.get(lock.as_bytes())?, entry.expires),
            None => evicted_holder(keyspace, lock).map(|(token, last)| (token, Some(last)))?,
        };
        if last.is_some_and(|last| last < clock) {
            return None;
        }
        let mut id = sha1_smol::Sha1::from(&token).digest().to_string();
        id.truncate(8);
        Some(Holder { token: String::from_utf8_lossy(&token).into_owned(), id })
    }
}
