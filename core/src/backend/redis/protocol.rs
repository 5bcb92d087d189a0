//! The wire protocol (`docs/protocol.md`): makes commands, and reads messages. It has no socket.

use std::borrow::Cow;
use std::time::Duration;

use super::command::Command;
use super::mark::Mark;
use super::scripts;
use super::scripts::Script;
use super::slots::tag_beside;
use crate::backend::poll_times::window;
use crate::backend::{Change, Claim, ENGINE, ExpiryRequest, Fixed, Granted, Mode, Scope, Signal};
use crate::base::error::LossReason;
use crate::base::expiry::Expiry;
use crate::base::options::{MIN_TTL, hash_tag, whole_ms};
use crate::base::token::Token;

/// How a client is notified of grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PushMode {
    /// By messages on its channel.
    Channel,
    /// By messages on its channel in a cluster, where the channel belongs to one server.
    ShardChannel,
    /// Not at all: the client polls at the head of the queue.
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
pub struct Speaker {
    /// The id that names the client to the server. In a cluster it has a hash tag whose slot the
    /// server has, so that the client's channel is there, too.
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

/// The commands for channels: for all servers, or for one of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Messages {
    pub(crate) subscribe: &'static str,
    pub(crate) publish: &'static str,
    pub(crate) count: &'static str,
}

impl Messages {
    const EVERYWHERE: Self = Self { subscribe: "SUBSCRIBE", publish: "PUBLISH", count: "NUMSUB" };
    const OF_SHARD: Self =
        Self { subscribe: "SSUBSCRIBE", publish: "SPUBLISH", count: "SHARDNUMSUB" };
}

/// The channel on which every client is notified of leases that were ended by force: a script does
/// not know whose they were.
const FORCED: &str = "fl:c:forced";

/// The side keys that a lock has for exclusive holders, and for all.
const OWN: &str = "fqw";
const ALL: &str = "fqwhi";

/// Room for most commands, so that they are not moved while they grow.
const BYTES: usize = 384;

pub(super) const DIAGNOSE: &str = include_str!("lua/diagnose.lua");

/// A command with the script that it calls.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub struct Call {
    /// EVALSHA with the script's hash, keys and arguments.
    pub command: Command,
    script: &'static Script,
    /// The mark with which the answer ends.
    pub(super) mark: Mark,
    /// Whether the request must not be repeated, so that its answer is worth waiting for.
    pub(crate) once: bool,
    /// Whether the lock is just moving to this server, which serves the request only behind ASKING.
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
    pub(super) fn is_of(&self, script: &Script) -> bool {
        std::ptr::eq(self.script, script)
    }

    /// Adds the token that marks the answer.
    fn of_owner(&mut self, claim: &Claim) -> &mut Command {
        self.mark = Mark::Owner(claim.token);
        self.command.arg(claim.token.as_bytes())
    }

    /// The hash by which the server knows the script.
    pub(crate) fn script_hash(&self) -> &'static str {
        &self.script.marked.sha1
    }

    /// One of 64 bits that stands for the script in a set. If two scripts share one, that does no
    /// harm: a server that does not have a script's text asks for it.
    #[cfg(not(target_family = "wasm"))]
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

/// Adds the lock's key and its side keys of these letters, all in one hash slot. A name with a hash
/// tag gets another infix than one without, as `x` and `{x}` would otherwise share them. One with
/// braces that are none, such as `job:{}`, has a tag put before it.
fn add_keys(command: &mut Command, lock: &str, letters: &str) {
    command.arg(lock);
    // Put together by hand: formatting would cost more than the rest of the command.
    let mut side = String::with_capacity(lock.len() + ":flt:q{}".len());
    if hash_tag(lock).is_some() {
        side.push_str(lock);
        side.push_str(":flt:");
    } else if lock.contains('}') {
        side.push('{');
        side.push_str(&tag_beside(lock));
        side.push('}');
        side.push_str(lock);
        side.push_str(":fl:");
    } else {
        side.push('{');
        side.push_str(lock);
        side.push_str("}:fl:");
    }
    for letter in letters.chars() {
        side.push(letter);
        command.arg(&side);
        side.pop();
    }
}

impl Speaker {
    /// A client of a server that does not belong to a cluster.
    pub fn new(client: impl Into<String>, prefix: impl Into<String>) -> Self {
        Self { client: client.into(), prefix: prefix.into(), mode: PushMode::Channel }
    }

    /// Begins the command of a script, with the script's keys.
    fn call(&self, script: &'static Script, name: &str, letters: &str) -> Call {
        let mut command = Command::with_capacity("EVALSHA", BYTES);
        command.arg(&script.marked.sha1).number(1 + letters.len() as u64);
        self.add_keys(&mut command, name, letters);
        Call { command, script, mark: Mark::Number(None), once: false, asking: false }
    }

    fn add_keys(&self, command: &mut Command, name: &str, letters: &str) {
        if self.prefix.is_empty() {
            add_keys(command, name, letters);
        } else {
            add_keys(command, &[&self.prefix, name].concat(), letters);
        }
    }

    /// The commands by which messages to this client are sent and received.
    pub(crate) fn messages(&self) -> Messages {
        match self.mode {
            PushMode::ShardChannel => Messages::OF_SHARD,
            PushMode::Channel | PushMode::None => Messages::EVERYWHERE,
        }
    }

    /// The text with which the names of this client's locks begin at the server.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The commands that subscribe to a listener's channel. The engine's also subscribes to
    /// messages for all clients.
    pub(crate) fn subscriptions(&self, listener: u32) -> Vec<Command> {
        let subscribe = |how: &str, channel: &str| {
            let mut command = Command::new(how);
            command.arg(channel);
            command
        };
        let own = channel(&self.listener(listener));
        let mut commands = vec![subscribe(self.messages().subscribe, &own)];
        if listener == ENGINE {
            commands.push(subscribe(Messages::EVERYWHERE.subscribe, FORCED));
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
        let mode = if claim.heard_by == ENGINE { mode } else { self.mode };
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.call(scripts::acquire(), &claim.name, OWN),
            Mode::Shared | Mode::Slots(_) => self.call(scripts::acquire_shared(), &claim.name, ALL),
        };
        call.of_owner(claim).number(claim.ttl_ms);
        if queue {
            // These are one string and not four, without empty ones at the end: the server needs
            // time for each, however short.
            let (client, window) = (self.listener(claim.heard_by), whole_ms(window(claim.ttl())));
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
        let mut call = self.call(scripts::acquire_fixed(), &claim.name, OWN);
        call.of_owner(claim).number(expiry).arg(fixed.value.as_bytes()).arg(&*claim.label);
        call
    }

    /// Checks, changes or ends a lock's expiry. `is_split` if the lock's keys are on two servers.
    pub(crate) fn expire(&self, request: &ExpiryRequest, is_split: bool) -> Call {
        let (action, ms, number) = match request.change {
            Change::Check => ("check", 0, 0),
            Change::Touch => ("touch", 0, 0),
            Change::Release => ("release", 0, 0),
            Change::Set { expiry: Expiry::Never, number } => ("set", -1, number),
            Change::Set { expiry: Expiry::After(time), number } => {
                ("set", whole_ms(time).cast_signed(), number)
            }
            Change::Add(ms) => ("add", ms, 0),
        };
        let mut call = self.call(scripts::expire(), &request.name, if is_split { "" } else { OWN });
        call.command.arg(request.value.as_bytes()).arg(action).arg(itoa::Buffer::new().format(ms));
        call.command.arg(&self.client).number(number);
        Call { once: !request.change.is_idempotent(), ..call }
    }

    /// Asks how claims in the queue stand. All are for one lock, and have one listener.
    pub fn poll(&self, claims: &[std::sync::Arc<Claim>]) -> Call {
        let (name, longest) = claims.iter().fold(("", Duration::ZERO), |(_, longest), claim| {
            (&*claim.name, longest.max(claim.ttl()))
        });
        let mut call = self.call(scripts::poll(), name, ALL);
        let listener = claims.first().map_or(ENGINE, |claim| claim.heard_by);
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
            return self.cancel(claim);
        }
        let mut call = match claim.token.mode() {
            Mode::Exclusive => self.call(scripts::release(), &claim.name, OWN),
            Mode::Shared | Mode::Slots(_) => self.call(scripts::release_shared(), &claim.name, ALL),
        };
        call.of_owner(claim);
        call
    }

    /// Ends whatever holds the lock.
    pub(crate) fn force_release(&self, name: &str) -> Call {
        Call { once: true, ..self.call(scripts::force_release(), name, ALL) }
    }

    /// The same, if the lock's one holder has this id.
    pub(crate) fn release_holder(&self, name: &str, holder: &str) -> Call {
        let mut call = self.force_release(name);
        call.command.arg(holder);
        call
    }

    /// Withdraws a claim, whatever has come of it.
    pub fn cancel(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::cancel(), &claim.name, ALL);
        call.of_owner(claim);
        if let Some(fixed) = &claim.fixed {
            call.command.number(fixed.spared);
        }
        call
    }

    /// Grants the lock to waiters that may hold it beside its holder.
    pub fn admit(&self, name: &str) -> Call {
        self.call(scripts::admit(), name, ALL)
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
            return self.expire(&ExpiryRequest { name, value, change: Change::Touch }, true);
        }
        if let [claim] = claims
            && claim.as_ref().token.mode() != Mode::Exclusive
        {
            return self.extend_shared(claim.as_ref());
        }
        let script = scripts::extend();
        let mut command = Command::with_capacity("EVALSHA", BYTES * claims.len());
        command.arg(&script.marked.sha1).number(2 * claims.len() as u64);
        for claim in claims {
            self.add_keys(&mut command, &claim.as_ref().name, "f");
        }
        for claim in claims.iter().map(AsRef::as_ref) {
            command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        }
        Call { command, script, mark: Mark::Number(None), once: false, asking: false }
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
        call.of_owner(claim);
        call
    }

    /// Asks for a new fence, and whether somebody waits.
    pub fn turn(&self, claim: &Claim) -> Call {
        let mut call = self.call(scripts::turn(), &claim.name, "fq");
        call.command.arg(claim.token.as_bytes()).number(claim.ttl_ms);
        call
    }

    pub(crate) fn inspect(&self, name: &str) -> Call {
        self.call(scripts::inspect(), name, ALL)
    }

    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn waiters(&self, name: &str) -> Call {
        let mut call = self.call(scripts::waiters(), name, OWN);
        call.command.number(crate::backend::WAITERS_SHOWN as u64);
        call
    }

    /// Reads a message: `G <token> <fence> <ttl> <lock>` for a grant, the lock last as it may hold
    /// any byte; `S <token> <fence> <ttl> <slot> <more> <lock>` for one beside others;
    /// `E <token>` for a lease that was ended by force; or `P <lock>` for a waiter that is to poll.
    /// Any other is for later clients.
    pub fn read_message(&self, payload: &[u8]) -> Option<Message> {
        let (kind, rest) = payload.split_at_checked(2)?;
        let count = match kind {
            b"G " => 4,
            b"S " => 6,
            b"E " => 1,
            b"P " => {
                let name = std::str::from_utf8(rest).ok()?.strip_prefix(self.prefix.as_str())?;
                let signal = Signal::Look(Scope::Lock(name.to_owned()));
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
            // The script that sent it does not know of shared locks.
            _ => (0, token.mode() != Mode::Exclusive),
        };
        let name = text()?.strip_prefix(self.prefix.as_str())?.to_owned();
        let signal = Signal::Granted { name, token, grant: Granted::new(fence, slot) };
        Some(Message { signal, others_may_enter })
    }
}

/// A message that the server sends without being asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The grant or the loss that the message reports.
    pub signal: Signal,
    /// Whether the receiver has to [`admit`](Speaker::admit) others.
    pub others_may_enter: bool,
}

#[cfg(test)]
#[path = "protocol_tests.rs"]
mod tests;
