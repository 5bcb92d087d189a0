//! Protects leases on a server that may evict keys with an expiry, by wrapping each script in
//! `lua/guard.lua`.

use super::call::Call;
use super::command::Command;
use super::protocol::CommandBuilder;
use super::slots::{number_in_slot, slot_of};
use super::watermark::WatermarkScope;

/// The ledger's key has this start after the prefix, which the manual's narrowest ACL allows.
const KEY_START: &str = "fl:c:";
/// No lock can have a name that ends so.
const KEY_END: &str = "held:fl:w";
/// Marks the ledger of the clients without a watermark, whose records are kept for longer.
/// `lua/sweep.lua` has the same text.
pub(super) const LONG_TAG: &str = "long:";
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
        // The ledger, and the one that the script uses instead if the server turns out to be a node of
        // a cluster. Every client sweeps both ledgers of a whole server.
        let command = &mut call.command;
        match self.watermark {
            WatermarkScope::Server => self.add_ledger(command, "").arg(""),
            WatermarkScope::Slot => self.add_slot_ledger(command).arg(""),
            WatermarkScope::None => self.add_slot_ledger(self.add_ledger(command, LONG_TAG)),
        };
        command.number(self.record_life_ms());
        call
    }

    fn add_ledger<'a>(&self, command: &'a mut Command, tag: &str) -> &'a mut Command {
        command.joined_arg(&[&self.prefix, KEY_START, tag, KEY_END]);
        command
    }

    /// Adds the ledger in the slot of the command's first key, which is a lock.
    fn add_slot_ledger<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        // The first three arguments are EVALSHA, the hash and the number of keys.
        let slot = slot_of(&String::from_utf8_lossy(command.args().nth(3).unwrap_or_default()));
        self.add_ledger(command, &format!("{{{}}}", number_in_slot(slot)))
    }

    /// How long the fence record of a lease that has ended is kept.
    pub(super) fn record_life_ms(&self) -> u64 {
        self.record_life_ms_of(self.watermark != WatermarkScope::None)
    }

    /// As [`record_life_ms`](Self::record_life_ms), for the leases of a client with or without a watermark.
    pub(super) fn record_life_ms_of(&self, has_watermark: bool) -> u64 {
        let default = if has_watermark { BRIEF_RETENTION_MS } else { LONG_RETENTION_MS };
        self.retention_ms.unwrap_or(default)
    }
}
