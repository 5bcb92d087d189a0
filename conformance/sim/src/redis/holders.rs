//! Reads who holds a lock directly from the servers' data.

use std::time::Duration;

use super::Redis;
use crate::deployment::Holder;
use crate::io::START;
use crate::network::NodeId;

impl Redis {
    /// The exclusive holder of a lock, as one server has it.
    pub(super) fn holder_on(&self, node: NodeId, lock: &str, now: Duration) -> Option<Holder> {
        let keyspace = &self.servers[node].keyspace;
        let clock = (i64::try_from((START + now).as_micros()).ok()? + self.clock_offset) / 1_000;
        keyspace.entry(lock).filter(|entry| entry.expires.is_none_or(|last| clock <= last))?;
        let token = keyspace.get(lock.as_bytes())?;
        let mut id = sha1_smol::Sha1::from(&token).digest().to_string();
        id.truncate(8);
        Some(Holder { token: String::from_utf8_lossy(&token).into_owned(), id })
    }
}
