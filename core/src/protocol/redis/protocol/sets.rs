//! Builds the commands that acquire, release or extend several locks by one script.

use std::borrow::Cow;
use std::sync::Arc;

use super::{
    ALL_KEYS, COMMAND_CAPACITY, Call, Claim, Command, CommandBuilder, ExpiryRequest, Mode,
    PushMode, Script, WatermarkKey, WatermarkScope, add_keys, add_side_keys, expire_action,
    expire_limit, requested_ms, scripts, with_expire_flags,
};
use crate::protocol::redis::correlation::CorrelationId;
use crate::protocol::redis::slots::slot_of;

/// About how many bytes each key adds to a command, with its share of the arguments. The estimate
/// only sizes the buffer.
const BYTES_PER_KEY: usize = 48;

/// The value that a lock with a fixed expiry stores; `None` for a lease.
fn value_of(claim: &Claim) -> Option<&[u8]> {
    claim.fixed.as_ref().map(|fixed| fixed.value.as_bytes())
}

/// Whether the claim is for a reader or a slot, so that a script needs the keys of shared holders.
fn may_share(claim: &Claim) -> bool {
    claim.token.mode() != Mode::Exclusive
}

impl CommandBuilder {
    /// Whether one script can reach both locks. That is so for slots of one lock, and if the locks
    /// share a watermark, as one is only shared by keys that are known to be on one server.
    pub(crate) fn shares_server(&self, lock: &str, other: &str) -> bool {
        match self.watermark {
            _ if self.refuses_sets => false,
            _ if lock == other => true,
            WatermarkScope::None => self.is_proved_by_name,
            WatermarkScope::Server => true,
            WatermarkScope::Slot => slot_of(&self.key_of(lock)) == slot_of(&self.key_of(other)),
        }
    }

    /// Whether one script can take the locks of a claim and of its further claims.
    pub(super) fn can_take_together(&self, first: &Claim) -> bool {
        first.further_claims().iter().all(|other| {
            self.shares_server(&first.name, &other.name) && value_of(other) == value_of(first)
        })
    }

    /// Begins the command of a script about several locks, with its keys. They are grouped by kind,
    /// so that the script can pass all locks and all queues to one command.
    fn set_call<'a>(&self, script: &'static Script, names: impl Iterator<Item = &'a str>) -> Call {
        let locks: Vec<Cow<'_, str>> = names.map(|name| self.key_of(name)).collect();
        let mut call = self.begin_set_call(script, &locks, 4);
        for lock in &locks {
            call.command.arg(&**lock);
        }
        for suffix in ["q", "f", "w"] {
            for lock in &locks {
                add_side_keys(&mut call.command, lock, suffix);
            }
        }
        self.with_set_watermark(call, &locks)
    }

    /// As [`set_call`](Self::set_call), with all keys of one lock after another.
    fn shared_set_call<'a>(
        &self,
        script: &'static Script,
        names: impl Iterator<Item = &'a str>,
    ) -> Call {
        let locks: Vec<Cow<'_, str>> = names.map(|name| self.key_of(name)).collect();
        let mut call = self.begin_set_call(script, &locks, 1 + ALL_KEYS.len());
        for lock in &locks {
            add_keys(&mut call.command, lock, ALL_KEYS);
        }
        self.with_set_watermark(call, &locks)
    }

    fn begin_set_call(
        &self,
        script: &'static Script,
        locks: &[Cow<'_, str>],
        keys_per_lock: usize,
    ) -> Call {
        let has_watermark = self.watermark != WatermarkScope::None;
        let capacity = COMMAND_CAPACITY + BYTES_PER_KEY * keys_per_lock * locks.len();
        let mut command = Command::with_capacity("EVALSHA", capacity);
        let key_count = keys_per_lock * locks.len() + usize::from(has_watermark);
        command.arg(&script.marked.sha1).number(key_count as u64);
        let watermark = if has_watermark { WatermarkKey::Present } else { WatermarkKey::Absent };
        Call { watermark, ..Call::new(script, command) }
    }

    fn with_set_watermark(&self, mut call: Call, locks: &[Cow<'_, str>]) -> Call {
        let first = locks.first().map_or("", |lock| lock);
        self.watermark.add_key(&mut call.command, &self.prefix, first);
        call
    }

    /// Takes the locks of a claim and of its further claims. The other arguments are as for
    /// [`acquire`](Self::acquire).
    pub(super) fn acquire_set(&self, first: &Claim, queue: bool, mode: PushMode) -> Call {
        if first.all_claims().any(may_share) {
            return self.acquire_shared_set(first, queue, mode);
        }
        let names = first.all_claims().map(|claim| &*claim.name);
        let mut call = self.set_call(scripts::acquire_set(), names);
        call.correlation_id = CorrelationId::Owner(first.token);
        for claim in first.all_claims() {
            call.command.arg(claim.token.as_bytes());
        }
        if queue {
            self.add_place(&mut call, first, mode);
        } else {
            call.command.arg(if first.fixed.is_some() { "fixed" } else { "" });
        }
        // If all locks have the same TTL and label, those are sent once. Each argument costs the
        // server time, and ElastiCache Serverless allows only 3,999.
        let is_alike = |other: &Claim| {
            requested_ms(other) == requested_ms(first) && other.label == first.label
        };
        let count = 1 + first.further_claims().len();
        let ttl_count = if first.all_claims().all(is_alike) { 1 } else { count };
        call.command.arg(value_of(first).unwrap_or_default()).number(ttl_count as u64);
        for claim in first.all_claims().take(ttl_count) {
            call.command.number(requested_ms(claim)).arg(&*claim.label);
        }
        self.with_retention(call, count + 3 + 2 * ttl_count)
    }

    fn acquire_shared_set(&self, first: &Claim, queue: bool, mode: PushMode) -> Call {
        let names = first.all_claims().map(|claim| &*claim.name);
        let mut call = self.shared_set_call(scripts::acquire_shared_set(), names);
        // One argument for each claim keeps a full set within ElastiCache Serverless's 3,999.
        for claim in first.all_claims() {
            let mut digits = itoa::Buffer::new();
            let ttl = digits.format(claim.ttl_ms);
            call.command.joined_arg(&[&claim.token.reveal(), " ", ttl, " ", &claim.label]);
        }
        if queue {
            self.add_place(&mut call, first, mode);
        } else {
            call.command.arg("");
        }
        self.with_retention(call, 2 + first.further_claims().len())
    }

    /// Releases leases that [share a server](Self::shares_server), in their order.
    pub fn release_set(&self, claims: &[Arc<Claim>]) -> Call {
        let names = claims.iter().map(|claim| &*claim.name);
        let mut call = if claims.iter().any(|claim| may_share(claim)) {
            self.shared_set_call(scripts::release_shared_set(), names)
        } else {
            self.set_call(scripts::release_set(), names)
        };
        for claim in claims {
            call.command.arg(claim.token.as_bytes());
        }
        self.with_retention(call, claims.len()).allow_late_arrival()
    }

    /// As [`expire`](Self::expire), for locks that share a server and a change. With `is_split`,
    /// there is only one lock. Returns `None` without any.
    pub(crate) fn expire_set(
        &self,
        requests: &[Arc<ExpiryRequest>],
        is_split: bool,
    ) -> Option<Call> {
        let first = requests.first()?;
        let mut call = if is_split {
            self.call(scripts::expire_set(), &first.name, "")
        } else {
            self.set_call(scripts::expire_set(), requests.iter().map(|request| &*request.name))
        };
        let (action, _, number) = expire_action(first);
        let scope = if first.change.sets_expiry() { "all" } else { "each" };
        call.command.arg(action).arg(self.sender()).number(number).arg(scope);
        for request in requests {
            let (_, ms, _) = expire_action(request);
            call.command.arg(request.value.as_bytes()).arg(itoa::Buffer::new().format(ms));
            match expire_limit(request) {
                Some(fence) => call.command.number(fence),
                None => call.command.arg(""),
            };
        }
        Some(with_expire_flags(self.with_retention(call, 4 + 3 * requests.len()), first))
    }
}
