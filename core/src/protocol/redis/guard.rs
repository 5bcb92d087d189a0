//! Protects leases on a server that may evict keys with an expiry, by wrapping each script in
//! `lua/guard.lua`.

use super::call::Call;
use super::protocol::CommandBuilder;
use super::slots::{number_in_slot, slot_of};
use super::watermark::WatermarkScope;

/// The ledger's key has this start after the prefix, which the manual's narrowest ACL allows.
const KEY_START: &str = "fl:c:";
/// No lock can have a name that ends so.
const KEY_END: &str = "held:fl:w";
/// The default retention in ms, with and without a watermark, as in `lua/retention.lua`.
const BRIEF_RETENTION_MS: u64 = 120_000;
const LONG_RETENTION_MS: u64 = 604_800_000;

impl CommandBuilder {
    /// Wraps a finished call in the guard, if the server may evict keys. Every call passes through
    /// here once, before it is sent.
    ///
    /// A call to a node that is importing the lock's slot stays plain. The guard would create keys
    /// there that the old node still has, and their migration would then fail.
    #[inline]
    pub fn guard(&self, call: Call) -> Call {
        if self.may_evict && !call.asking { self.with_guard(call) } else { call }
    }

    fn with_guard(&self, mut call: Call) -> Call {
        call.is_guarded = true;
        call.command.replace_hash(&call.text().sha1);
        if self.watermark == WatermarkScope::Server {
            call.command.joined_arg(&[&self.prefix, KEY_START, KEY_END]);
        } else {
            // The ledger has to be on the server of the call's first key, which is a lock. The first
            // three arguments are EVALSHA, the hash and the number of keys.
            let lock = String::from_utf8_lossy(call.command.args().nth(3).unwrap_or_default());
            let mut tag = itoa::Buffer::new();
            let tag = tag.format(number_in_slot(slot_of(&lock)));
            call.command.joined_arg(&[&self.prefix, KEY_START, "{", tag, "}", KEY_END]);
        }
        call.command.number(self.record_life_ms());
        call
    }

    /// How long the fence record of a lease that has ended is kept.
    pub(super) fn record_life_ms(&self) -> u64 {
        let has_watermark = self.watermark != WatermarkScope::None;
        let default = if has_watermark { BRIEF_RETENTION_MS } else { LONG_RETENTION_MS };
        self.retention_ms.unwrap_or(default)
    }
}
