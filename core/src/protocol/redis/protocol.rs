//! The wire protocol (`docs/protocol.md`): makes commands, and reads messages. It has no socket.

use std::borrow::Cow;
use std::time::Duration;

use super::command::Command;
use super::correlation::CorrelationId;
use super::scripts;
use super::scripts::Script;
use super::slots::tag_in_slot_of;
use crate::base::error::LossReason;
use crate::base::expiry::Expiry;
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
pub struct CommandBuilder {
    /// The id by which the server knows the client. In a cluster it has a hash tag in one of the
    /// node's slots, which puts the client's channel on that node.
    pub client: String,
    /// The prefix before every lock's name.
    pub prefix: String,
    /// How the client is notified of grants.
    pub mode: PushMode,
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

/// The initial capacity of a command, which avoids reallocation for most of them.
const COMMAND_CAPACITY: usize = 384;

pub(super) const DIAGNOSE: &str = include_str!("lua/diagnose.lua");

/// A command with the script that it calls.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub struct Call {
    /// EVALSHA with the script's hash, keys and arguments.
    pub command: Command,
    script: &'static Script,
    /// The id that the reply has to end with.
    pub(super) correlation_id: CorrelationId,
    /// Whether the request must not be retried, so that its reply is awaited until the deadline.
    pub(crate) once: bool,
    /// Whether ASKING has to precede the call, as the lock's slot is migrating to this node.
    pub(crate) asking: bool,
}

impl Call {
    /// The hash of the script, its keys and its arguments.
    #[cfg(feature = "model")]
    pub fn parts(&self) -> (&'static str, Vec<Vec<u8>>, Vec<Vec<u8>>) {
        // The first two arguments are EVALSHA and the hash.
        let mut args = self.command.args().skip(2).map(<[u8]>::to_vec);
        let count = args.next().and_then(|count| std::str::from_utf8(&count).ok()?.parse().ok());
        let keys = args.by_ref().take(count.unwrap_or(0)).collect();
        (&self.script.plain.sha1, keys, args.collect())
    }

    /// Whether this is a call of that script.
    pub(super) fn calls_script(&self, script: &Script) -> bool {
        std::ptr::eq(self.script, script)
    }

    /// Adds the claim's token as an argument, and makes it the correlation id.
    fn add_owner_token(&mut self, claim: &Claim) -> &mut Command {
        self.correlation_id = CorrelationId::Owner(claim.token);
        self.command.arg(claim.token.as_bytes())
    }

    /// Returns the script's bit in a 64-bit set. A collision is harmless: a server that lacks a
    /// script replies NOSCRIPT, and then gets the source.
    pub(crate) fn script_bit(&self) -> u64 {
        let [first, second, ..] = self.script.marked.sha1.as_bytes() else { return 1 };
        1 << ((u64::from(*first) * 31 + u64::from(*second)) % 64)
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
        eval.arg(&self.script.marked.source);
        for arg in self.command.args().skip(2) {
            eval.arg(arg);
        }
        eval
    }
}

/// Adds the lock's key, and the side keys with these suffix letters, all in one hash slot. A name
/// with a hash tag gets a different infix, as `x` and `{x}` would otherwise share side keys. A name
/// whose braces form no tag, such as `job:{}`, is prefixed with a tag in its slot.
fn add_keys(command: &mut Command, lock: &str, suffixes: &str) {
    command.arg(lock);
    // Put together by hand: formatting would cost more than the rest of the command.
    let mut side = String::with_capacity(lock.len() + ":flt:q{}".len());
    if hash_tag(lock).is_some() {
        side.push_str(lock);
        side.push_str(":flt:");
    } else if lock.contains('}') {
        side.push('{');
        side.push_str(&tag_in_slot_of(lock));
        side.push('}');
        side.push_str(lock);
        side.push_str(":fl:");
    } else {
        side.push('{');
        side.push_str(lock);
        side.push_str("}:fl:");
    }
    for letter in suffixes.chars() {
        side.push(letter);
        command.arg(&side);
        side.pop();
    }
}

impl CommandBuilder {
    /// Returns the builder for a server that does not belong to a cluster.
    pub fn new(client: impl Into<String>, prefix: impl Into<String>) -> Self {
        Self { client: client.into(), prefix: prefix.into(), mode: PushMode::Channel }
    }

    /// Begins the command of a script, with the script's keys.
    fn call(&self, script: &'static Script, name: &str, suffixes: &str) -> Call {
        let mut command = Command::with_capacity("EVALSHA", COMMAND_CAPACITY);
        command.arg(&script.marked.sha1).number(1 + suffixes.len() as u64);
        self.add_keys(&mut command, name, suffixes);
        Call {
            command,
            script,
            correlation_id: CorrelationId::Number(None),
            once: false,
            asking: false,
        }
    }

    fn add_keys(&self, command: &mut Command, name: &str, suffixes: &str) {
        if self.prefix.is_empty() {
            add_keys(command, name, suffixes);
        } else {
            add_keys(command, &[&self.prefix, name].concat(), suffixes);
        }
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
    pub(crate) fn subscriptions(&self, listener: u32) -> Vec<Command> {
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

    /// The client id for a listener. To the server, each connection that listens is a client of its
    /// own, with its own channel and heartbeats.
    pub(super) fn listener(&self, number: u32) -> Cow<'_, str> {
        match number {
            ENGINE => Cow::Borrowed(&self.client),
            number => Cow::Owned(format!("{}.{number}", self.client)),
        }
    }

    /// Takes the lock, or with `queue` a place in its queue. `mode` is how the engine is notified
    /// of grants. Any other listener is notified by messages.
    pub fn acquire(&self, claim: &Claim, queue: bool, mode: PushMode) -> Call {
        if let Some(fixed) = &claim.fixed {
            return self.acquire_fixed(claim, fixed);
        }
        let mode = if claim.listener == ENGINE { mode } else { self.mode };
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.call(scripts::acquire(), &claim.name, EXCLUSIVE_KEYS),
            Mode::Shared | Mode::Slots(_) => {
                self.call(scripts::acquire_shared(), &claim.name, ALL_KEYS)
            }
        };
        call.add_owner_token(claim).number(claim.ttl_ms);
        if queue {
            // Pack four values into one argument, and omit empty trailing ones: each argument costs
            // the server time, however short it is.
            let (client, window) = (self.listener(claim.listener), whole_ms(window(claim.ttl())));
            let (mode, ticket) = (mode.letter(), claim.ticket);
            call.command.arg(format!("{client} {mode} {window} {ticket}"));
        } else if !claim.label.is_empty() {
            call.command.arg("");
        }
        if !claim.label.is_empty() {
            call.command.arg(&*claim.label);
        }
        call
    }

    fn acquire_fixed(&self, claim: &Claim, fixed: &Fixed) -> Call {
        let expiry = match fixed.expiry {
            Expiry::After(time) => whole_ms(time.max(MIN_TTL)),
            Expiry::Never => 0,
        };
        let mut call = self.call(scripts::acquire_fixed(), &claim.name, EXCLUSIVE_KEYS);
        call.add_owner_token(claim).number(expiry).arg(fixed.value.as_bytes()).arg(&*claim.label);
        call
    }

    /// Checks, changes or ends a lock's expiry. `is_split` if the lock's keys are on two servers.
    pub(crate) fn expire(&self, request: &ExpiryRequest, is_split: bool) -> Call {
        let bound = match request.limit {
            Limit::None => 0,
            Limit::Read { age_ms } => age_ms,
            Limit::Fence(fence) => fence,
        };
        let (action, ms, number) = match request.change {
            _ if request.reads_limit() => ("limit", bound.cast_signed(), 0),
            Change::Check => ("check", 0, 0),
            Change::Touch => ("touch", 0, 0),
            Change::Release => ("release", bound.cast_signed(), 0),
            Change::Set { expiry: Expiry::Never, number } => ("set", -1, number),
            Change::Set { expiry: Expiry::After(time), number } => {
                ("set", whole_ms(time).cast_signed(), number)
            }
            Change::Replace { ms, number } => ("replace", ms.cast_signed(), number),
            Change::Add { ms, number } => ("add", ms, number),
        };
        let mut call =
            self.call(scripts::expire(), &request.name, if is_split { "" } else { EXCLUSIVE_KEYS });
        call.command.arg(request.value.as_bytes()).arg(action).arg(itoa::Buffer::new().format(ms));
        call.command.arg(&self.client).number(number);
        if request.change.sets_expiry()
            && let Limit::Fence(fence @ 1..) = request.limit
        {
            call.command.number(fence);
        }
        Call { once: !request.is_idempotent(), ..call }
    }

    /// Polls the state of queued claims, which all have the same lock and listener.
    pub fn poll(&self, claims: &[std::sync::Arc<Claim>]) -> Call {
        let (name, longest) = claims.iter().fold(("", Duration::ZERO), |(_, longest), claim| {
            (&*claim.name, longest.max(claim.ttl()))
        });
        let mut call = self.call(scripts::poll(), name, ALL_KEYS);
        let listener = claims.first().map_or(ENGINE, |claim| claim.listener);
        call.command.arg(&*self.listener(listener)).number(whole_ms(window(longest)));
        for claim in claims {
            call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        }
        call
    }

    /// Releases the lock.
    pub fn release(&self, claim: &Claim) -> Call {
        if claim.fixed.is_some() {
            // A later holder may have chosen the same value, so the attempt's token names the lock.
            let mut call = self.cancel(claim);
            call.command.arg("release");
            return call;
        }
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.call(scripts::release(), &claim.name, EXCLUSIVE_KEYS),
            Mode::Shared | Mode::Slots(_) => {
                self.call(scripts::release_shared(), &claim.name, ALL_KEYS)
            }
        };
        call.add_owner_token(claim);
        call
    }

    /// Ends whatever holds the lock.
    pub(crate) fn force_release(&self, name: &str) -> Call {
        Call { once: true, ..self.call(scripts::force_release(), name, ALL_KEYS) }
    }

    /// As `force_release`, but only if the lock's one holder has this id.
    pub(crate) fn release_holder(&self, name: &str, holder: &str) -> Call {
        let mut call = self.force_release(name);
        call.command.arg(holder);
        call
    }

    /// Withdraws a claim, whether it is queued or was granted.
    pub fn cancel(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::cancel(), &claim.name, ALL_KEYS);
        call.add_owner_token(claim);
        if let Some(fixed) = &claim.fixed {
            call.command.number(fixed.kept_fence);
        }
        call
    }

    /// Grants the lock to waiters that may hold it beside its holder.
    pub fn admit(&self, name: &str) -> Call {
        self.call(scripts::admit(), name, ALL_KEYS)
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
            self.add_keys(&mut command, &claim.as_ref().name, "f");
        }
        for claim in claims.iter().map(AsRef::as_ref) {
            command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        }
        Call {
            command,
            script,
            correlation_id: CorrelationId::Number(None),
            once: false,
            asking: false,
        }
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
        call
    }

    /// Gets a new fence for a held lock, and whether another client waits for it.
    pub fn refresh_fence(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::turn(), &claim.name, "fq");
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        call
    }

    pub(crate) fn inspect(&self, name: &str) -> Call {
        self.call(scripts::inspect(), name, ALL_KEYS)
    }

    pub(crate) fn waiters(&self, name: &str) -> Call {
        let mut call = self.call(scripts::waiters(), name, EXCLUSIVE_KEYS);
        call.command.number(crate::protocol::WAITERS_SHOWN as u64);
        call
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
