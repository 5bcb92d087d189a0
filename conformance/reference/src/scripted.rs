//! Implements [`LockBackend`] by running the shipped scripts on a fake or real server.

use std::collections::BTreeMap;

use fencelock::model::{self, Mode};
use redis::Value;

use crate::keyspace::Keyspace;
use crate::locks::{
    AcquireParams, Change, Client, Features, HolderState, LockBackend, Notification, Op, Owner,
    Response, Token, TokenStatus,
};
use crate::lua::Scripts;
use crate::sets::SetParams;

/// The lock's key, then its side keys.
pub const KEYS: [&str; 6] =
    ["lock", "{lock}:fl:f", "{lock}:fl:q", "{lock}:fl:w", "{lock}:fl:h", "{lock}:fl:i"];

/// The keys of each lock that a set can have.
pub const LOCKS: [[&str; 6]; 3] = [
    KEYS,
    ["m", "{m}:fl:f", "{m}:fl:q", "{m}:fl:w", "{m}:fl:h", "{m}:fl:i"],
    ["n", "{n}:fl:f", "{n}:fl:q", "{n}:fl:w", "{n}:fl:h", "{n}:fl:i"],
];

const FOREIGN: &str = "foreign";

/// A server that runs scripts.
pub trait Server {
    /// Sets the server's clock, in µs.
    fn set_clock(&mut self, now_us: i64);
    /// Runs a script with EVALSHA.
    fn run(&mut self, sha1: &str, keys: &[&str], args: &[String]) -> Value;
    /// Runs any other command.
    fn command(&mut self, words: &[&str]) -> Value;
    /// Subscribes a connection to a channel, or unsubscribes it.
    fn listen(&mut self, connection: u32, channel: &str, listens: bool);
    /// Returns the messages received since the last call, each with its connection.
    fn received(&mut self) -> Vec<(u32, Vec<u8>)>;
}

/// The fake server.
#[derive(Debug)]
pub struct FakeServer {
    /// The server's state.
    pub keyspace: Keyspace,
    scripts: Scripts,
    received: Vec<(u32, Vec<u8>)>,
}

impl FakeServer {
    /// Creates an empty server.
    pub fn new(scripts: Scripts) -> Self {
        Self { keyspace: Keyspace::default(), scripts, received: Vec::new() }
    }
}

impl Server for FakeServer {
    fn set_clock(&mut self, now_us: i64) {
        self.keyspace.set_clock(now_us);
    }

    fn run(&mut self, sha1: &str, keys: &[&str], args: &[String]) -> Value {
        let (value, published) = self.scripts.run(&mut self.keyspace, sha1, keys, args);
        for message in published {
            let payload = message.payload.to_vec();
            self.received.extend(message.to.into_iter().map(|to| (to, payload.clone())));
        }
        value
    }

    fn command(&mut self, words: &[&str]) -> Value {
        self.keyspace.command(words).0
    }

    fn listen(&mut self, connection: u32, channel: &str, listens: bool) {
        if listens {
            self.keyspace.subscribe(connection, channel);
        } else {
            self.keyspace.unsubscribe(connection, channel);
        }
    }

    fn received(&mut self) -> Vec<(u32, Vec<u8>)> {
        std::mem::take(&mut self.received)
    }
}

/// A lock that the scripts keep on a server.
#[derive(Debug)]
pub struct Scripted<S> {
    /// The server that runs the scripts.
    pub server: S,
    /// The index in [`LOCKS`] of the lock that operations apply to.
    pub(crate) lock: usize,
    slots: BTreeMap<Token, u16>,
}

impl Token {
    fn plain(self) -> model::Token {
        model::Token::from_number(self.0.into()).wanting(self.mode())
    }

    fn text(self) -> String {
        String::from_utf8_lossy(self.plain().as_bytes()).into_owned()
    }

    fn parse(text: &str) -> Self {
        match (0..=u8::MAX).map(Self).find(|token| token.text() == text) {
            Some(token) => token,
            None => panic!("the token {text}"),
        }
    }

    /// Returns the variant of a script for this token's mode.
    fn script(self, name: &'static str) -> &'static str {
        match (name, self.mode()) {
            (_, Mode::Exclusive) => name,
            ("acquire", _) => "acquire_shared",
            ("release", _) => "release_shared",
            ("extend", _) => "extend_shared",
            _ => name,
        }
    }
}

impl Owner {
    fn text(self) -> String {
        match self {
            Self::Token(token) => token.text(),
            Self::Foreign => FOREIGN.to_owned(),
        }
    }
}

impl<S> Scripted<S> {
    /// Creates the lock on a server.
    pub fn new(server: S) -> Self {
        Self { server, lock: 0, slots: BTreeMap::new() }
    }

    fn keys(&self) -> [&'static str; 6] {
        LOCKS[self.lock]
    }
}

impl<S: Server> Scripted<S> {
    fn script(&mut self, name: &str, args: &[String]) -> Value {
        let all = self.keys().to_vec();
        let keys = match name {
            "extend" => all[..2].to_vec(),
            "extend_shared" => vec![self.keys()[0], self.keys()[1], self.keys()[4], self.keys()[5]],
            "acquire" | "acquire_fixed" | "expire" | "release" => all[..4].to_vec(),
            _ => all,
        };
        self.run(name, &keys, args)
    }

    fn run(&mut self, name: &str, keys: &[&str], args: &[String]) -> Value {
        let sha1 = model::scripts().into_iter().find(|script| script.name == name);
        self.server.run(sha1.map_or("", |script| script.sha1), keys, args)
    }

    fn code(&mut self, name: &str, args: &[String]) -> i64 {
        number(&self.script(name, args))
    }

    fn acquire(&mut self, params: &AcquireParams) -> Response {
        let place = place(params);
        let mut args =
            vec![params.token.text(), params.ttl.to_string(), place, params.label.to_owned()];
        // Like the real client, omit trailing empty arguments.
        while args.last().is_some_and(String::is_empty) {
            args.pop();
        }
        let reply = self.script(params.token.script("acquire"), &args);
        let Value::Array(parts) = reply else {
            self.slots.insert(params.token, 0);
            return Response::Held(fence(&reply));
        };
        match &text(&parts[0])[..] {
            "held" => {
                self.slots.insert(params.token, slot(&parts[2]));
                Response::Held(fence(&parts[1]))
            }
            "kind" => Response::OtherKind,
            "busy" => Response::Busy(holder_state(&parts[1..])),
            "queued" => queued(&parts),
            other => panic!("acquire answered {other}"),
        }
    }

    fn acquire_fixed(&mut self, token: Token, value: Owner, expiry: Option<i64>) -> Response {
        let args = [token.text(), expiry.unwrap_or(0).to_string(), value.text(), String::new()];
        let reply = self.script("acquire_fixed", &args);
        let Value::Array(parts) = reply else { panic!("acquire_fixed answered {reply:?}") };
        match &text(&parts[0])[..] {
            "fixed" => Response::Fixed(fence(&parts[1]), number(&parts[2])),
            "busy" => Response::Busy(holder_state(&parts[1..])),
            other => panic!("acquire_fixed answered {other}"),
        }
    }

    /// Returns the response and the notifications of each lock of the set.
    pub(crate) fn acquire_set(&mut self, set: &SetParams) -> Vec<(Response, Vec<Notification>)> {
        let terms_of = |(_, claim): &(usize, AcquireParams)| match set.fixed {
            Some((_, expiry)) => [expiry.unwrap_or(0).to_string(), String::new()],
            None => [claim.ttl.to_string(), claim.label.to_owned()],
        };
        let mut terms: Vec<_> = set.claims.iter().map(terms_of).collect();
        if terms.iter().all(|other| *other == terms[0]) {
            terms.truncate(1);
        }
        let mut args: Vec<_> = set.claims.iter().map(|(_, claim)| claim.token.text()).collect();
        args.extend(match set.fixed {
            Some((value, _)) => ["fixed".to_owned(), value.text()],
            None => [place(&set.claims[0].1), String::new()],
        });
        args.push(terms.len().to_string());
        args.extend(terms.into_iter().flatten());
        self.run_set("acquire_set", set, &args, |parts, index| {
            let claim = &set.claims[index].1;
            match (&text(&parts[0])[..], parts.get(2 * index + 1..2 * index + 3)) {
                ("quick", _) => match set.fixed {
                    Some((_, expiry)) => Response::Fixed(fence(&parts[1]), expiry.unwrap_or(0)),
                    None => Response::Held(fence(&parts[1])),
                },
                ("set", Some([grant, left])) if set.fixed.is_some() => {
                    Response::Fixed(fence(grant), number(left))
                }
                ("set", Some([grant, left])) => {
                    assert_eq!(number(left), claim.ttl);
                    Response::Held(fence(grant))
                }
                ("taken", _) if usize::try_from(number(&parts[1])) == Ok(index) => Response::Taken,
                ("queued", _) if index == 0 => queued(parts),
                _ => Response::Nothing,
            }
        })
    }

    /// Releases the leases of the set's tokens. The result is as for `acquire_set`.
    pub(crate) fn release_set(&mut self, set: &SetParams) -> Vec<(Response, Vec<Notification>)> {
        let tokens: Vec<_> = set.claims.iter().map(|(_, claim)| claim.token.text()).collect();
        self.run_set("release_set", set, &tokens, |parts, index| {
            pick([Response::NotHeld, Response::Freed, Response::HandedOn], number(&parts[index]))
        })
    }

    /// Checks, changes or ends the expiries of the set's locks. The result is as for `acquire_set`.
    pub(crate) fn expire_set(
        &mut self,
        set: &SetParams,
        change: Change,
    ) -> Vec<(Response, Vec<Notification>)> {
        let (action, ms, client, request, scope) = match change {
            Change::Set(ms, client, request) => ("set", ms.unwrap_or(-1), client, request, "all"),
            Change::Release => ("release", 0, Client(0), 0, "each"),
            _ => ("check", 0, Client(0), 0, "each"),
        };
        let mut args =
            vec![action.to_owned(), format!("{client:?}"), request.to_string(), scope.to_owned()];
        for (_, claim) in &set.claims {
            args.extend([set.value_of(claim).text(), ms.to_string(), String::new()]);
        }
        self.run_set("expire_set", set, &args, |parts, index| {
            Response::Remaining(number(&parts[2 * index + 1]))
        })
    }

    /// Runs a script on the locks of a set. `read` gets the reply, and the index of each lock.
    fn run_set(
        &mut self,
        script: &str,
        set: &SetParams,
        args: &[String],
        read: impl Fn(&[Value], usize) -> Response,
    ) -> Vec<(Response, Vec<Notification>)> {
        let of_kind = |kind: usize| set.claims.iter().map(move |(lock, _)| LOCKS[*lock][kind]);
        let keys: Vec<_> = [0, 2, 1, 3].into_iter().flat_map(of_kind).collect();
        let reply = self.run(script, &keys, args);
        let Value::Array(parts) = reply else { panic!("{script} answered {reply:?}") };
        let received = self.server.received();
        let mut results = Vec::new();
        for (index, (lock, _)) in set.claims.iter().enumerate() {
            let response = read(&parts, index);
            self.lock = *lock;
            let name = self.keys()[0].as_bytes();
            let own = received.iter().filter(|(_, message)| message.ends_with(name));
            results.push((response, self.notifications(own.cloned().collect())));
        }
        results
    }

    fn cancel(&mut self, token: Token, more: &[&str]) -> Response {
        let more = more.iter().map(|&arg| arg.to_owned());
        let args: Vec<_> = std::iter::once(token.text()).chain(more).collect();
        let responses = [Response::NothingToCancel, Response::LeftQueue, Response::PassedOn];
        pick(responses, self.code("cancel", &args))
    }

    fn expire(&mut self, value: Owner, change: Change) -> Response {
        let args = match change {
            Change::Check => ("check", 0, Client(0), 0),
            Change::Touch => ("touch", 0, Client(0), 0),
            Change::Release => ("release", 0, Client(0), 0),
            Change::ReleaseWithLimit => {
                ("release", self.run_expire(value, ("limit", 0, Client(0), 0)), Client(0), 0)
            }
            Change::Set(ms, client, request) => ("set", ms.unwrap_or(-1), client, request),
            Change::Add(ms, request) => ("add", ms, Client(0), request),
        };
        Response::Remaining(self.run_expire(value, args))
    }

    fn run_expire(&mut self, value: Owner, args: (&str, i64, Client, u8)) -> i64 {
        let (action, ms, client, request) = args;
        let client = format!("{client:?}");
        let args = [value.text(), action.to_owned(), ms.to_string(), client, request.to_string()];
        let reply = self.script("expire", &args);
        let Value::Array(parts) = reply else { panic!("expire answered {reply:?}") };
        number(&parts[0])
    }

    fn poll(&mut self, client: Client, window: i64, waiters: &[(Token, i64)]) -> Response {
        let mut args = vec![format!("{client:?}"), window.to_string()];
        for (token, ttl) in waiters {
            args.extend([token.text(), ttl.to_string()]);
        }
        let reply = self.script("poll", &args);
        let Value::Array(parts) = reply else { panic!("poll answered {reply:?}") };
        let states = parts[2..].iter().zip(waiters).map(|(state, (token, _))| match state {
            Value::Array(state) => match (&text(&state[0])[..], state.get(1)) {
                ("held", Some(grant)) => {
                    self.slots.insert(*token, slot(&state[2]));
                    TokenStatus::Held(fence(grant))
                }
                ("queued", Some(rank)) => TokenStatus::Queued(number(rank)),
                ("gone", None) => TokenStatus::Gone,
                _ => panic!("poll answered {state:?}"),
            },
            _ => panic!("poll answered {state:?}"),
        });
        Response::Polled(holder_state(&parts), states.collect())
    }

    fn inspect(&mut self) -> Response {
        let reply = self.script("inspect", &[]);
        let Value::Array(parts) = reply else { panic!("inspect answered {reply:?}") };
        let waiters = number(&parts[0]);
        let Some(Value::Array(holder)) = parts.get(1) else {
            let holder_state = HolderState { remaining: -2, foreign: false };
            return Response::Inspected { holder_state, grant: None, waiters };
        };
        let known = !text(&holder[2]).is_empty();
        let grant = known.then(|| (fence(&holder[2]), number(&holder[3]), text(&holder[5])));
        let holder_state =
            HolderState { remaining: number(&holder[4]), foreign: number(&holder[1]) == 1 };
        Response::Inspected { holder_state, grant, waiters }
    }

    fn foreign_take(&mut self, ttl: Option<i64>) -> bool {
        let ttl = ttl.map(|ttl| ttl.to_string());
        let mut words = vec!["SET", self.keys()[0], FOREIGN, "NX"];
        if let Some(ttl) = &ttl {
            words.extend(["PX", ttl]);
        }
        self.server.command(&words) == Value::Okay
    }

    /// Collects the grant notifications. Like a real client, runs `admit` if more waiters may
    /// enter.
    fn notifications(&mut self, mut received: Vec<(u32, Vec<u8>)>) -> Vec<Notification> {
        let mut notifications = Vec::new();
        loop {
            if received.is_empty() {
                return notifications;
            }
            for (connection, payload) in received {
                let payload = String::from_utf8_lossy(&payload).into_owned();
                let (token, fence, ttl, slot, more) = match payload.split(' ').collect::<Vec<_>>()[..]
                {
                    ["G", token, fence, ttl, lock] if lock == self.keys()[0] => {
                        (token, fence, ttl, 0, Token::parse(token).mode() != Mode::Exclusive)
                    }
                    ["S", token, fence, ttl, slot, more, lock] if lock == self.keys()[0] => {
                        (token, fence, ttl, parse(slot), more == "1")
                    }
                    // This message only makes the first waiter poll.
                    ["P", lock] if lock == self.keys()[0] => continue,
                    _ => panic!("the message {payload:?}"),
                };
                let token = Token::parse(token);
                self.slots.insert(token, u16::try_from(slot).unwrap_or(u16::MAX));
                notifications.push(Notification {
                    client: Client(u8::try_from(connection).unwrap_or(u8::MAX)),
                    token,
                    fence: parse(fence),
                    ttl: parse(ttl),
                });
                if more {
                    self.script("admit", &[]);
                }
            }
            received = self.server.received();
        }
    }
}

impl<S: Server> LockBackend for Scripted<S> {
    fn features(&self) -> Features {
        Features::REDIS
    }

    fn set_clock(&mut self, now_us: i64) {
        self.server.set_clock(now_us);
    }

    fn step(&mut self, op: &Op) -> (Response, Vec<Notification>) {
        let response = match op {
            Op::Clock(_) | Op::ToExpiry(_) => Response::Nothing,
            Op::Acquire(params) => self.acquire(params),
            Op::Poll(client, window, waiters) => self.poll(*client, *window, waiters),
            Op::Release(token) => {
                let responses = [Response::NotHeld, Response::Freed, Response::HandedOn];
                pick(responses, self.code(token.script("release"), &[token.text()]))
            }
            Op::ForceRelease => {
                let responses = [Response::NotHeld, Response::Freed, Response::HandedOn];
                pick(responses, self.code("force_release", &[]))
            }
            Op::Cancel(token) => self.cancel(*token, &[]),
            Op::AcquireFixed(token, value, expiry) => self.acquire_fixed(*token, *value, *expiry),
            Op::CancelFixed(token, false) => self.cancel(*token, &["0"]),
            Op::CancelFixed(token, true) => self.cancel(*token, &["0", "release"]),
            Op::Expire(value, change) => self.expire(*value, *change),
            Op::Extend(token, ttl) => {
                let responses = [Response::Extended(false), Response::Extended(true)];
                pick(responses, self.code(token.script("extend"), &[token.text(), ttl.to_string()]))
            }
            Op::Inspect => self.inspect(),
            Op::ForeignTake(ttl) => Response::Foreign(self.foreign_take(*ttl)),
            Op::ForeignRelease => {
                let ours = self.server.command(&["GET", self.keys()[0]]);
                let ours = ours == Value::BulkString(FOREIGN.as_bytes().to_vec());
                Response::Foreign(ours && self.delete(self.keys()[0]))
            }
            Op::Listen(client, listens) => {
                let channel = model::channel(&format!("{client:?}"));
                self.server.listen(client.0.into(), &channel, *listens);
                Response::Nothing
            }
            Op::Forget => {
                self.server.command(&["FLUSHALL"]);
                Response::Nothing
            }
            Op::ForgetRecord | Op::Delete => {
                self.delete(if *op == Op::Delete { self.keys()[0] } else { self.keys()[1] });
                Response::Nothing
            }
        };
        let received = self.server.received();
        (response, self.notifications(received))
    }

    fn slot(&self, token: Token) -> u16 {
        self.slots.get(&token).copied().unwrap_or(0)
    }
}

impl<S: Server> Scripted<S> {
    fn delete(&mut self, key: &str) -> bool {
        self.server.command(&["DEL", key]) == Value::Int(1)
    }
}

/// The argument by which an acquire joins the queue.
fn place(params: &AcquireParams) -> String {
    let mode = if params.is_notified { "P" } else { "-" };
    let place = format!("{:?} {mode} {} {}", params.client, params.window, params.ticket);
    if params.wait { place } else { String::new() }
}

fn queued(parts: &[Value]) -> Response {
    Response::Queued {
        rank: number(&parts[1]),
        holder_state: holder_state(&parts[2..]),
        ticket: number(&parts[4]),
    }
}

fn pick<const N: usize>(responses: [Response; N], code: i64) -> Response {
    let response = usize::try_from(code).ok().and_then(|at| responses.into_iter().nth(at));
    match response {
        Some(response) => response,
        None => panic!("the answer {code}"),
    }
}

fn number(value: &Value) -> i64 {
    match value {
        Value::Int(number) => *number,
        other => panic!("not an integer: {other:?}"),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::BulkString(text) => String::from_utf8_lossy(text).into_owned(),
        other => panic!("not a string: {other:?}"),
    }
}

fn parse(number: &str) -> i64 {
    match number.parse() {
        Ok(number) => number,
        Err(error) => panic!("{number:?}: {error}"),
    }
}

fn slot(value: &Value) -> u16 {
    u16::try_from(number(value)).unwrap_or(u16::MAX)
}

fn fence(value: &Value) -> i64 {
    parse(&text(value))
}

/// Parses the two parts `remaining` and `foreign` of a reply.
fn holder_state(parts: &[Value]) -> HolderState {
    HolderState { remaining: number(&parts[0]), foreign: number(&parts[1]) == 1 }
}
