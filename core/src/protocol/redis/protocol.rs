//! The wire protocol (`protocol/redis/README.md`): makes commands, and reads messages. It has no
//! socket.

mod reclaims;
mod sets;

use std::borrow::Cow;
use std::time::Duration;

use super::call::{COMMAND_CAPACITY, Call, WatermarkKey};
use super::command::Command;
use super::scripts;
use super::scripts::Script;
use super::slots::tag_in_slot_of;
use super::watermark::WatermarkScope;
use crate::base::error::LossReason;
use crate::base::expiry::Expiry;
use crate::base::ids::ListenerId;
use crate::base::options::{MIN_TTL, hash_tag, whole_ms};
use crate::base::token::Token;
use crate::protocol::poll_times::window;
use crate::protocol::{
    Change, Claim, ENGINE, ExpiryRequest, Fixed, Granted, Limit, Mode, Scope, Signal,
};

/// How a client is notified of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PushMode {
    /// By messages on its channel.
    Channel,
    /// By messages on its channel in a cluster, where the channel belongs to one server.
    ShardChannel,
    /// The client gets no messages, and polls instead.
    None,
}

impl PushMode {
    fn letter(self) -> &'static str {
        match self {
            Self::Channel => "P",
            Self::ShardChannel => "S",
            Self::None => "-",
        }
    }
}

/// What all commands of one client to one server have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct CommandBuilder {
    /// The id by which the server knows the client. In a cluster it has a hash tag in one of the
    /// node's slots, which puts the client's channel on that node.
    pub client: String,
    /// The prefix before every lock's name.
    pub prefix: String,
    /// How the client is notified of grants.
    pub mode: PushMode,
    /// Which locks share a watermark.
    pub watermark: WatermarkScope,
    /// Whether all locks are known to be on one server, although the ACL denies their watermark.
    pub is_proved_by_name: bool,
    /// Whether a proxy has refused a script for several locks on this connection.
    pub refuses_sets: bool,
    /// The user's own time for which the record of a grant is kept, in ms.
    pub retention_ms: Option<u64>,
    /// Whether the client makes a recovery pause.
    pub reclaims: bool,
    /// During a recovery pause, its end by the server's clock, in ms since 1970.
    pub pause_ends_ms: Option<u64>,
    /// Whether the server may evict keys that have an expiry, so that calls need their guard.
    pub may_evict: bool,
    /// Whether the server can't keep a lock, and the user has not accepted that.
    pub is_unsafe: bool,
}

/// The channel on which a client is notified of grants.
pub fn channel(client: &str) -> String {
    format!("fl:c:{client}")
}

/// The names of the pub/sub commands: the global ones, or the sharded ones of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PubSubCommands {
    pub(crate) subscribe: &'static str,
    pub(crate) publish: &'static str,
    pub(crate) count: &'static str,
}

impl PubSubCommands {
    const GLOBAL: Self = Self { subscribe: "SUBSCRIBE", publish: "PUBLISH", count: "NUMSUB" };
    const SHARDED: Self =
        Self { subscribe: "SSUBSCRIBE", publish: "SPUBLISH", count: "SHARDNUMSUB" };
}

/// The channel that notifies all clients of forced releases, as the script does not know which
/// client held the lease.
const FORCED_CHANNEL: &str = "fl:c:forced";

/// The suffix letters of an exclusive lock's side keys. `ALL_KEYS` adds those for shared holders.
const EXCLUSIVE_KEYS: &str = "fqw";
const ALL_KEYS: &str = "fqwhi";

/// Adds the lock's key, and the side keys with these suffix letters, all in one hash slot. A name
/// with a hash tag gets a different infix, as `x` and `{x}` would otherwise share side keys. A name
/// whose braces form no tag, such as `job:{}`, is prefixed with a tag in its slot.
pub(super) fn add_keys(command: &mut Command, lock: &str, suffixes: &str) {
    command.arg(lock);
    add_side_keys(command, lock, suffixes);
}

/// As [`add_keys`], without the lock's own key.
#[inline]
fn add_side_keys(command: &mut Command, lock: &str, suffixes: &str) {
    let tag;
    let parts: &[&str] = if hash_tag(lock).is_some() {
        &[lock, ":flt:?"]
    } else if lock.contains('}') {
        tag = tag_in_slot_of(lock);
        &["{", &tag, "}", lock, ":fl:?"]
    } else {
        &["{", lock, "}:fl:?"]
    };
    command.args_ending_in(parts, suffixes.as_bytes());
}

/// A fixed expiry as the scripts take it: in ms, or 0 for none.
fn expiry_ms(fixed: &Fixed) -> u64 {
    match fixed.expiry {
        Expiry::After(time) => whole_ms(time.max(MIN_TTL)),
        Expiry::Never => 0,
    }
}

/// The time for which a claim asks, as the scripts take it: its TTL or its fixed expiry.
pub(super) fn requested_ms(claim: &Claim) -> u64 {
    claim.fixed.as_deref().map_or(claim.ttl_ms, expiry_ms)
}

/// The arguments `action`, `ms` and `number` of `expire.lua`.
fn expire_action(request: &ExpiryRequest) -> (&'static str, i64, u64) {
    let bound = match request.limit {
        Limit::None => 0,
        Limit::Read { age_ms } => age_ms,
        Limit::Fence(fence) => fence,
    };
    match request.change {
        _ if request.reads_limit() => ("limit", bound.cast_signed(), 0),
        Change::Check => ("check", 0, 0),
        Change::Touch => ("touch", 0, 0),
        Change::Release => ("release", bound.cast_signed(), 0),
        Change::Set { expiry: Expiry::Never, number } => ("set", -1, number),
        Change::Set { expiry: Expiry::After(time), number } => {
            ("set", whole_ms(time).cast_signed(), number)
        }
        Change::Replace { ms, number } => ("replace", ms.cast_signed(), number),
        Change::Prolong { ms, number } => ("prolong", ms.cast_signed(), number),
        Change::Add { ms, number } => ("add", ms, number),
    }
}

/// The argument `limit` of `expire.lua`, which a release has in `ms`.
fn expire_limit(request: &ExpiryRequest) -> Option<u64> {
    match request.limit {
        Limit::Fence(fence @ 1..) if request.change != Change::Release => Some(fence),
        _ => None,
    }
}

/// Tells the connection when a call for this request may be repeated, and whether it may be late.
fn with_expire_flags(call: Call, request: &ExpiryRequest) -> Call {
    Call {
        may_arrive_late: request.reads_limit() || !request.change.sets_expiry(),
        overwrites_expiry: matches!(expire_action(request).0, "set" | "replace"),
        once: !request.is_idempotent(),
        ..call
    }
}

impl CommandBuilder {
    /// Returns the builder for a server that does not belong to a cluster, without a watermark.
    pub fn new(client: impl Into<String>, prefix: impl Into<String>) -> Self {
        Self {
            client: client.into(),
            prefix: prefix.into(),
            mode: PushMode::Channel,
            watermark: WatermarkScope::None,
            is_proved_by_name: false,
            refuses_sets: false,
            retention_ms: None,
            reclaims: false,
            pause_ends_ms: None,
            may_evict: false,
            is_unsafe: false,
        }
    }

    /// Begins the command of a script that grants no lock, with the script's keys.
    fn call(&self, script: &'static Script, name: &str, suffixes: &str) -> Call {
        self.call_with_keys(script, name, suffixes, WatermarkScope::None)
    }

    /// Begins the command of a script that may grant the lock, and so needs the watermark. End the
    /// command by [`with_retention`](Self::with_retention).
    fn granting_call(&self, script: &'static Script, name: &str, suffixes: &str) -> Call {
        self.call_with_keys(script, name, suffixes, self.watermark)
    }

    fn call_with_keys(
        &self,
        script: &'static Script,
        name: &str,
        suffixes: &str,
        scope: WatermarkScope,
    ) -> Call {
        let has_watermark = scope != WatermarkScope::None;
        let mut command = Command::with_capacity("EVALSHA", COMMAND_CAPACITY);
        let key_count = 1 + suffixes.len() as u64 + u64::from(has_watermark);
        command.arg(&script.marked.sha1).number(key_count);
        let lock = self.key_of(name);
        add_keys(&mut command, &lock, suffixes);
        scope.add_key(&mut command, &self.prefix, &lock);
        let watermark = if has_watermark { WatermarkKey::Present } else { WatermarkKey::Absent };
        Call { watermark, ..Call::new(script, command) }
    }

    /// Adds the user's retention, if there is one, after `preceding` arguments. Those that the call
    /// has left out become empty.
    fn with_retention(&self, mut call: Call, preceding: usize) -> Call {
        let Some(retention_ms) = self.retention_ms else { return call };
        call.pad_arguments(preceding).number(retention_ms);
        call
    }

    pub(super) fn key_of<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.prefix.is_empty() { name.into() } else { [&self.prefix, name].concat().into() }
    }

    /// The commands by which messages to this client are sent and received.
    pub(crate) fn pub_sub_commands(&self) -> PubSubCommands {
        match self.mode {
            PushMode::ShardChannel => PubSubCommands::SHARDED,
            PushMode::Channel | PushMode::None => PubSubCommands::GLOBAL,
        }
    }

    /// Returns the commands that subscribe to a listener's channel. The engine's listener also
    /// subscribes to forced releases.
    pub(crate) fn subscriptions(&self, listener: ListenerId) -> Vec<Command> {
        let subscribe = |how: &str, channel: &str| {
            let mut command = Command::new(how);
            command.arg(channel);
            command
        };
        let own = channel(&self.listener(listener));
        let mut commands = vec![subscribe(self.pub_sub_commands().subscribe, &own)];
        if listener == ENGINE {
            commands.push(subscribe(PubSubCommands::GLOBAL.subscribe, FORCED_CHANNEL));
        }
        commands
    }

    /// The id by which a lock's record recognises this client's late and repeated requests. It omits
    /// the hash tag, which changes when the channel's slot or the lock moves to another node.
    fn sender(&self) -> &str {
        self.client.split_once('{').map_or(&self.client, |(id, _)| id)
    }

    /// The client id for a listener. To the server, each connection that listens is a client of its
    /// own, with its own channel and heartbeats.
    pub(super) fn listener(&self, number: ListenerId) -> Cow<'_, str> {
        match number {
            ENGINE => Cow::Borrowed(&self.client),
            number => Cow::Owned(format!("{}.{}", self.client, number.0)),
        }
    }

    /// Whether an attempt for this claim must not be sent, as the server can't keep a lock. A done
    /// marker is still written, since its job has run.
    pub(super) fn refuses(&self, claim: &Claim) -> bool {
        self.is_unsafe && !claim.is_of_drop_in && !claim.is_marker
    }

    /// Takes the lock, or with `queue` a place in its queue. `mode` is how the engine is notified
    /// of grants. Any other listener is notified by messages.
    pub fn acquire(&self, claim: &Claim, queue: bool, mode: PushMode) -> Call {
        if claim.further_claims.is_some() && self.can_take_together(claim) {
            return self.acquire_set(claim, queue, mode);
        }
        if let Some(fixed) = &claim.fixed {
            return self.acquire_fixed(claim, fixed);
        }
        if let Some(old) = &claim.adopts {
            let mut call = self.granting_call(scripts::adopt(), &claim.name, EXCLUSIVE_KEYS);
            call.add_owner_token(claim).number(claim.ttl_ms);
            call.command.arg(old.token.as_bytes()).number(old.fence).arg(&*claim.label);
            return self.with_retention(call, 5);
        }
        // Unlike `acquire`, this script also writes on a full server. The job would run again otherwise.
        if claim.is_marker {
            let old = claim.supersedes.as_deref().unwrap_or_default();
            let mut call = self.granting_call(scripts::supersede(), &claim.name, EXCLUSIVE_KEYS);
            call.add_owner_token(claim).number(claim.ttl_ms).arg(old).arg(&*claim.label);
            return self.with_retention(call, 4);
        }
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.granting_call(scripts::acquire(), &claim.name, EXCLUSIVE_KEYS),
            Mode::Shared | Mode::Slots(_) => {
                self.granting_call(scripts::acquire_shared(), &claim.name, ALL_KEYS)
            }
        };
        call.add_owner_token(claim).number(claim.ttl_ms);
        if queue {
            // Pack four values into one argument, and omit empty trailing ones: each argument costs
            // the server time, however short it is.
            self.add_place(&mut call, claim, mode);
        } else if !claim.label.is_empty() {
            call.command.arg("");
        }
        if !claim.label.is_empty() {
            call.command.arg(&*claim.label);
        }
        self.with_retention(call, 4)
    }

    /// Adds the argument by which a claim joins its lock's queue.
    fn add_place(&self, call: &mut Call, claim: &Claim, mode: PushMode) {
        let mode = if claim.listener == ENGINE { mode } else { self.mode };
        let (client, window) = (self.listener(claim.listener), whole_ms(window(claim.ttl())));
        let mut digits = (itoa::Buffer::new(), itoa::Buffer::new());
        let (window, ticket) = (digits.0.format(window), digits.1.format(claim.ticket));
        call.command.joined_arg(&[&client, " ", mode.letter(), " ", window, " ", ticket]);
    }

    fn acquire_fixed(&self, claim: &Claim, fixed: &Fixed) -> Call {
        let expiry = expiry_ms(fixed);
        let mut call = self.granting_call(scripts::acquire_fixed(), &claim.name, EXCLUSIVE_KEYS);
        call.add_owner_token(claim).number(expiry).arg(fixed.value.as_bytes()).arg(&*claim.label);
        self.with_retention(call, 4)
    }

    /// Checks, changes or ends a lock's expiry. `is_split` if the lock's keys are on two servers.
    pub(crate) fn expire(&self, request: &ExpiryRequest, is_split: bool) -> Call {
        let (action, ms, number) = expire_action(request);
        let mut call = if is_split {
            self.call(scripts::expire(), &request.name, "")
        } else {
            self.granting_call(scripts::expire(), &request.name, EXCLUSIVE_KEYS)
        };
        call.command.arg(request.value.as_bytes()).arg(action).arg(itoa::Buffer::new().format(ms));
        call.command.arg(self.sender()).number(number);
        if let Some(fence) = expire_limit(request) {
            call.command.number(fence);
        }
        with_expire_flags(self.with_retention(call, 6), request)
    }

    /// Polls the state of queued claims, which all have the same lock and listener.
    pub fn poll(&self, claims: &[std::sync::Arc<Claim>]) -> Call {
        let (name, longest) = claims.iter().fold(("", Duration::ZERO), |(_, longest), claim| {
            (&*claim.name, longest.max(claim.ttl()))
        });
        let mut call = self.granting_call(scripts::poll(), name, ALL_KEYS);
        let listener = claims.first().map_or(ENGINE, |claim| claim.listener);
        call.command.arg(&*self.listener(listener)).number(whole_ms(window(longest)));
        for claim in claims {
            call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        }
        self.with_retention(call, 2 + 2 * claims.len())
    }

    /// Releases the lock.
    pub fn release(&self, claim: &Claim) -> Call {
        if let Some(call) = self.reclaim(claim, "release") {
            return call;
        }
        if claim.fixed.is_some() {
            // A later holder may have chosen the same value, so the attempt's token names the lock.
            let mut call = self.begin_cancel(claim);
            call.command.arg("release");
            return self.with_retention(call, 3);
        }
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.granting_call(scripts::release(), &claim.name, EXCLUSIVE_KEYS),
            Mode::Shared | Mode::Slots(_) => {
                self.granting_call(scripts::release_shared(), &claim.name, ALL_KEYS)
            }
        };
        call.add_owner_token(claim);
        self.with_retention(call, 1).allow_late_arrival()
    }

    /// Ends whatever holds the lock or, with a `holder`, only the lock's one holder with this id.
    pub(crate) fn force_release(&self, name: &str, holder: Option<&str>) -> Call {
        let mut call = self.granting_call(scripts::force_release(), name, ALL_KEYS);
        if let Some(holder) = holder {
            // The script takes an empty id for none.
            call.command.arg(if holder.is_empty() { "-" } else { holder });
        }
        let mut call = self.with_retention(call, 1);
        if self.reclaims {
            call.pad_arguments(2).arg("record");
        }
        Call { once: true, ..call }
    }

    /// Withdraws a claim, whether it is queued or was granted.
    pub fn cancel(&self, claim: &Claim) -> Call {
        self.reclaim(claim, "release")
            .unwrap_or_else(|| self.with_retention(self.begin_cancel(claim), 3))
    }

    fn begin_cancel(&self, claim: &Claim) -> Call {
        let mut call = self.granting_call(scripts::cancel(), &claim.name, ALL_KEYS);
        call.add_owner_token(claim);
        if let Some(fixed) = &claim.fixed {
            call.command.number(fixed.kept_fence);
        }
        call.allow_late_arrival()
    }

    /// Grants the lock to waiters that may hold it beside its holder.
    pub fn admit(&self, name: &str) -> Call {
        self.with_retention(self.granting_call(scripts::admit(), name, ALL_KEYS), 0)
            .allow_late_arrival()
    }

    /// Renews a lease of a lock that others may hold, too.
    fn extend_shared(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::extend_shared(), &claim.name, "fhi");
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        call
    }

    /// Renews leases: several of exclusive locks, or a single one of any lock. A fixed expiry is
    /// only confirmed.
    pub fn extend(&self, claims: &[impl AsRef<Claim>]) -> Call {
        if let Some(call) = self.restore(claims) {
            return call;
        }
        if let [claim] = claims
            && let Claim { name, fixed: Some(fixed), .. } = claim.as_ref()
        {
            let (name, value) = (name.clone(), fixed.value.clone());
            let touch = ExpiryRequest { name, value, change: Change::Touch, limit: Limit::None };
            return self.expire(&touch, true);
        }
        if let [claim] = claims
            && claim.as_ref().token.mode() != Mode::Exclusive
        {
            return self.extend_shared(claim.as_ref());
        }
        let script = scripts::extend();
        let mut command = Command::with_capacity("EVALSHA", COMMAND_CAPACITY * claims.len());
        command.arg(&script.marked.sha1).number(2 * claims.len() as u64);
        for claim in claims {
            add_keys(&mut command, &self.key_of(&claim.as_ref().name), "f");
        }
        for claim in claims.iter().map(AsRef::as_ref) {
            command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        }
        Call::new(script, command)
    }

    /// Renews a lease by the lock's own key alone, as its other keys may be on another server.
    pub fn extend_key(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::extend_key(), &claim.name, "");
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        call
    }

    /// Releases the lock by its own key alone, as its other keys may be on another server.
    pub fn release_key(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::release_key(), &claim.name, "");
        call.add_owner_token(claim);
        if self.may_evict {
            add_side_keys(&mut call.command, &self.key_of(&claim.name), "f");
            call.command.number(self.record_life_ms());
        }
        call.allow_late_arrival()
    }

    /// Gets a new fence for a held lock, and whether another client waits for it.
    pub fn refresh_fence(&self, claim: &Claim) -> Call {
        if let Some(call) = self.reclaim(claim, "refresh_fence") {
            return call;
        }
        let mut call = self.granting_call(scripts::refresh_fence(), &claim.name, "fq");
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        self.with_retention(call, 2)
    }

    pub(crate) fn inspect(&self, name: &str) -> Call {
        self.call(scripts::inspect(), name, ALL_KEYS).allow_late_arrival()
    }

    pub(crate) fn waiters(&self, name: &str) -> Call {
        let mut call = self.call(scripts::waiters(), name, EXCLUSIVE_KEYS);
        call.command.number(crate::protocol::WAITERS_SHOWN as u64);
        call.allow_late_arrival()
    }

    /// Parses a message; `None` for an unknown kind, which is reserved for later versions. The lock
    /// comes last, as its name may contain spaces.
    ///
    /// - `G <token> <fence> <ttl> <lock>`: a grant.
    /// - `S <token> <fence> <ttl> <slot> <more> <lock>`: a shared grant.
    /// - `E <token>`: a forced release.
    /// - `P <lock>`: the waiter has to poll.
    pub fn read_message(&self, payload: &[u8]) -> Option<Message> {
        let (kind, rest) = payload.split_at_checked(2)?;
        let count = match kind {
            b"G " => 4,
            b"S " => 6,
            b"E " => 1,
            b"P " => {
                let name = std::str::from_utf8(rest).ok()?.strip_prefix(self.prefix.as_str())?;
                let signal = Signal::Poll(Scope::Lock(name.to_owned()));
                return Some(Message { signal, others_may_enter: false });
            }
            _ => return None,
        };
        let mut parts = rest.splitn(count, |&byte| byte == b' ');
        let token = Token::parse(parts.next()?)?;
        if count == 1 {
            let signal = Signal::Ended { token, reason: LossReason::Refused };
            return Some(Message { signal, others_may_enter: false });
        }
        let mut text = || std::str::from_utf8(parts.next()?).ok();
        let fence = text()?.parse().ok()?;
        let _ttl = text()?;
        let (slot, others_may_enter) = match count {
            6 => (text()?.parse().ok()?, text()? == "1"),
            // A `G` comes from a script that does not handle sharing, so it admitted no others.
            _ => (0, token.mode() != Mode::Exclusive),
        };
        let name = text()?.strip_prefix(self.prefix.as_str())?.to_owned();
        let signal = Signal::Granted { name, token, grant: Granted::new(fence, slot) };
        Some(Message { signal, others_may_enter })
    }
}

/// A message on a subscribed channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The grant or the loss that the message reports.
    pub signal: Signal,
    /// Whether the receiver has to [`admit`](CommandBuilder::admit) others.
    pub others_may_enter: bool,
}

#[cfg(test)]
#[path = "protocol_tests.rs"]
mod tests;
