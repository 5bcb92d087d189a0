//! The data of a claim's node, which describes its owner for `inspect` and for kazoo's
//! `contenders()`.

use std::fmt;
use std::time::Duration;

use super::fence::fence;
use super::names;
use super::protocol::Stat;
use crate::protocol::times::elapsed;
use crate::protocol::{Claim, Holder, Waiter};

/// The text in a claim's node: the owner's label, and a last line with fencelock's own fields.
pub(super) struct Label<'a> {
    given: &'a str,
    ttl_ms: u64,
    /// The offset from which the node's fence is computed.
    offset: i64,
}

const TTL_FIELD: &str = "fencelock ttl_ms=";
const OFFSET_FIELD: &str = " fence_offset=";

impl fmt::Display for Label<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{TTL_FIELD}{}{OFFSET_FIELD}{}", self.given, self.ttl_ms, self.offset)
    }
}

impl<'a> Label<'a> {
    pub(super) fn of(claim: &'a Claim, offset: i64) -> Self {
        Self { given: &claim.label, ttl_ms: claim.ttl_ms, offset }
    }

    /// Reads a node's text; `None` if another library made the node.
    fn read(text: &'a str) -> Option<Self> {
        let (given, ours) = text.rsplit_once('\n')?;
        let (ttl_ms, offset) = ours.strip_prefix(TTL_FIELD)?.split_once(OFFSET_FIELD)?;
        Some(Self { given, ttl_ms: ttl_ms.parse().ok()?, offset: offset.parse().ok()? })
    }
}

/// Describes the holder that owns this node. `now` counts from 1970.
pub(super) fn holder(node: &str, data: &[u8], stat: &Stat, now: Duration) -> Holder {
    let text = String::from_utf8_lossy(data);
    let ours = Label::read(&text);
    let ttl = ours.as_ref().map(|label| Duration::from_millis(label.ttl_ms));
    Holder {
        id: names::id(node),
        foreign: ours.is_none(),
        fence: ours.as_ref().and_then(|label| fence(stat, label.offset)),
        ttl,
        remaining: ttl,
        // ZooKeeper's fences are not timestamps, so use the node's modification time. A holder that
        // has waited long writes to its node to update that time.
        held: ours.as_ref().and_then(|_| age(stat.written_ms, now)),
        label: ours.map_or(&*text, |label| label.given).to_owned(),
        slot: 0,
        seen_at: None,
    }
}

/// Describes the waiter that owns this node.
pub(super) fn waiter(node: &str, data: &[u8], stat: &Stat, now: Duration) -> Waiter {
    let Holder { id, label, .. } = holder(node, data, stat, now);
    Waiter { id, label, waited: age(stat.created_ms, now) }
}

/// Returns the age of an ensemble's timestamp by the local clock. Reading the ensemble's clock
/// would take a write.
fn age(moment_ms: i64, now: Duration) -> Option<Duration> {
    elapsed(u64::try_from(moment_ms).ok()?.checked_mul(1000)?, now.as_micros().try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: Stat =
        Stat { created: 70, written: 70, created_ms: 0, written_ms: 0, version: 0, owner: 1 };

    #[test]
    fn any_label_round_trips() {
        for label in ["", "worker 7", "two\nlines"] {
            let text = Label { given: label, ttl_ms: 9000, offset: 1000 }.to_string();
            let holder = holder("_c_0123456789", text.as_bytes(), &STAT, Duration::ZERO);
            assert_eq!((holder.label.as_str(), holder.fence), (label, Some(1070)));
            assert_eq!((holder.id.as_str(), holder.foreign), ("01234567", false));
            assert_eq!(holder.ttl, Some(Duration::from_secs(9)));
        }
    }

    #[test]
    fn a_foreign_node_shows_its_data_as_the_label() {
        let holder = holder("0123456789__lock__1", b"10.0.0.7", &STAT, Duration::ZERO);
        assert!(holder.foreign && holder.fence.is_none() && holder.ttl.is_none());
        assert_eq!(holder.label, "10.0.0.7");
    }
}
