//! One call of a script, with what a connection needs to send it again.

use super::command::Command;
use super::correlation::CorrelationId;
use super::scripts::{Script, Text};
use crate::protocol::Claim;

/// The initial capacity of a command, which avoids reallocation for most of them.
pub(super) const COMMAND_CAPACITY: usize = 448;

pub(super) const DIAGNOSE: &str = include_str!("lua/diagnose.lua");

/// A command with the script that it calls.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Call {
    /// EVALSHA with the script's hash, keys and arguments.
    pub command: Command,
    pub(super) script: &'static Script,
    /// The id that the reply has to end with.
    pub(super) correlation_id: CorrelationId,
    /// Whether the request must not be retried, so that its reply is awaited until the deadline.
    pub(crate) once: bool,
    /// Whether the call may reach the server after its connection was given up: it can't take a lock,
    /// not even from its holder by force, and can't prolong one.
    pub(super) may_arrive_late: bool,
    /// Whether the call renews leases, so that its timeout restarts with each reply ahead of it.
    pub(super) is_renewal: bool,
    /// Whether the call may take the spare connection, to overtake a burst.
    pub(super) may_use_spare: bool,
    /// Whether the call sets an expiry whatever the lock has, so that a late copy would undo the
    /// changes since.
    pub(super) overwrites_expiry: bool,
    /// Whether ASKING has to precede the call, as the lock's slot is migrating to this node.
    pub(crate) asking: bool,
    pub(super) watermark: WatermarkKey,
    /// Whether the script is wrapped for a server that may evict keys (`guard.rs`).
    pub(super) is_guarded: bool,
}

/// Whether a call's last key is a watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum WatermarkKey {
    Absent,
    Present,
    /// The key was removed, as the server may refuse it.
    Removed,
}

impl Call {
    pub(super) fn new(script: &'static Script, command: Command) -> Self {
        Self {
            command,
            script,
            correlation_id: CorrelationId::Number(None),
            once: false,
            may_arrive_late: false,
            is_renewal: false,
            may_use_spare: false,
            overwrites_expiry: false,
            asking: false,
            watermark: WatermarkKey::Absent,
            is_guarded: false,
        }
    }

    pub(super) fn allow_late_arrival(mut self) -> Self {
        self.may_arrive_late = true;
        self
    }

    pub(super) fn key_count(&self) -> usize {
        // The first two arguments are EVALSHA and the hash.
        let count = self.command.args().nth(2).and_then(|count| std::str::from_utf8(count).ok());
        count.and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    /// Adds empty arguments until the script has `count`.
    pub(super) fn pad_arguments(&mut self, count: usize) -> &mut Command {
        for _ in self.command.args().skip(3 + self.key_count()).count()..count {
            self.command.arg("");
        }
        &mut self.command
    }

    /// Removes the watermark from the keys, if it is among them.
    pub(super) fn remove_watermark(&mut self) {
        if self.watermark != WatermarkKey::Present {
            return;
        }
        let (others, mut args) = (self.key_count() - 1, self.command.args());
        let name = String::from_utf8_lossy(args.next().unwrap_or_default());
        let mut command = Command::with_capacity(&name, COMMAND_CAPACITY);
        command.arg(args.next().unwrap_or_default()).number(others as u64);
        for (_, arg) in args.skip(1).enumerate().filter(|(index, _)| *index != others) {
            command.arg(arg);
        }
        (self.command, self.watermark) = (command, WatermarkKey::Removed);
    }

    /// The hash of the script, its keys and its arguments.
    #[cfg(feature = "model")]
    pub fn parts(&self) -> (&'static str, Vec<Vec<u8>>, Vec<Vec<u8>>) {
        let mut args = self.command.args().skip(3).map(<[u8]>::to_vec);
        let keys = args.by_ref().take(self.key_count()).collect();
        (&self.script.plain.sha1, keys, args.collect())
    }

    /// Whether this is a call of that script.
    pub(super) fn calls_script(&self, script: &Script) -> bool {
        std::ptr::eq(self.script, script)
    }

    /// Adds the claim's token as an argument, and makes it the correlation id.
    pub(super) fn add_owner_token(&mut self, claim: &Claim) -> &mut Command {
        self.correlation_id = CorrelationId::Owner(claim.token);
        self.command.arg(claim.token.as_bytes())
    }

    /// The script as it is sent.
    pub(super) fn text(&self) -> &'static Text {
        if self.is_guarded { self.script.guarded() } else { &self.script.marked }
    }

    /// Identifies the script by the beginning of its hash.
    pub(crate) fn script_id(&self) -> u64 {
        self.text().sha1.as_bytes().first_chunk().map_or(0, |id| u64::from_be_bytes(*id))
    }

    /// The command that asks which commands the user may not run in scripts on this lock.
    pub(super) fn diagnosis(&self) -> Command {
        let mut eval = Command::new("EVAL");
        // The first three arguments are EVALSHA, the hash and the number of keys.
        eval.arg(DIAGNOSE).arg("1").arg(self.command.args().nth(3).unwrap_or_default());
        eval
    }

    /// The command with the script's text, for a server that does not know its hash.
    pub(crate) fn with_source(&self) -> Command {
        let mut eval = Command::new("EVAL");
        eval.arg(&self.text().source);
        for arg in self.command.args().skip(2) {
            eval.arg(arg);
        }
        eval
    }
}
