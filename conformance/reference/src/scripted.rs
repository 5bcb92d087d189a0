//! The shipped scripts on a server, as a lock.

use std::collections::BTreeMap;

use fencelock::model::{self, Mode};
use redis::Value;

use crate::keyspace::Keyspace;
use crate::locks::{Answer, Client, Features, Holding, Locks, Op, Standing, Token, Told, Wish};
use crate::lua::Scripts;

/// The lock's key, then its side keys.
pub const KEYS: [&str; 6] =
    ["lock", "{lock}:fl:f", "{lock}:fl:q", "{lock}:fl:w", "{lock}:fl:h", "{lock}:fl:i"];

const FOREIGN: &str = "foreign";

/// A server that runs scripts.
pub trait Server {
    /// Sets its clock, in µs.
    fn set_clock(&mut self, now_us: i64);
    /// EVALSHA.
    fn run(&mut self, sha1: &str, keys: &[&str], args: &[String]) -> Value;
    /// Any other command.
    fn command(&mut self, words: &[&str]) -> Value;
    /// A connection subscribes to a channel, or no longer does.
    fn listen(&mut self, connection: u32, channel: &str, listens: bool);
    /// What was heard since, by which connection.
    fn heard(&mut self) -> Vec<(u32, Vec<u8>)>;
}

/// The fake server.
#[derive(Debug)]
pub struct FakeServer {
    /// What it holds.
    pub keyspace: Keyspace,
    scripts: Scripts,
    heard: Vec<(u32, Vec<u8>)>,
}

impl FakeServer {
    /// With nothing in it.
    pub fn new(scripts: Scripts) -> Self {
        Self { keyspace: Keyspace::default(), scripts, heard: Vec::new() }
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
            self.heard.extend(message.to.into_iter().map(|to| (to, payload.clone())));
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

    fn heard(&mut self) -> Vec<(u32, Vec<u8>)> {
        std::mem::take(&mut self.heard)
    }
}

/// A lock that the scripts keep on a server.
#[derive(Debug)]
pub struct Scripted<S> {
    /// Where.
    pub server: S,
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

    /// The script that does this for its kind.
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

impl<S> Scripted<S> {
    /// The lock of a server.
    pub fn new(server: S) -> Self {
        Self { server, slots: BTreeMap::new() }
    }
}

impl<S: Server> Scripted<S> {
    fn script(&mut self, name: &str, args: &[String]) -> Value {
        let all = KEYS.to_vec();
        let keys = match name {
            "extend" => all[..2].to_vec(),
            "extend_shared" => vec![KEYS[0], KEYS[1], KEYS[4], KEYS[5]],
            "acquire" | "release" => all[..4].to_vec(),
            _ => all,
        };
        let sha1 = model::scripts().into_iter().find(|script| script.name == name);
        self.server.run(sha1.map_or("", |script| script.sha1), &keys, args)
    }

    fn code(&mut self, name: &str, args: &[String]) -> i64 {
        number(&self.script(name, args))
    }

    fn acquire(&mut self, wish: &Wish) -> Answer {
        let mode = if wish.told { "P" } else { "-" };
        let place = format!("{:?} {mode} {} {}", wish.client, wish.window, wish.ticket);
        let place = if wish.wait { place } else { String::new() };
        let mut args = vec![wish.token.text(), wish.ttl.to_string(), place, wish.label.to_owned()];
        // As the client does.
        while args.last().is_some_and(String::is_empty) {
            args.pop();
        }
        let reply = self.script(wish.token.script("acquire"), &args);
        let Value::Array(parts) = reply else {
            self.slots.insert(wish.token, 0);
            return Answer::Held(fence(&reply));
        };
        match &text(&parts[0])[..] {
            "held" => {
                self.slots.insert(wish.token, slot(&parts[2]));
                Answer::Held(fence(&parts[1]))
            }
            "kind" => Answer::OtherKind,
            "busy" => Answer::Busy(holding(&parts[1..])),
            "queued" => Answer::Queued {
                rank: number(&parts[1]),
                holding: holding(&parts[2..]),
                ticket: number(&parts[4]),
            },
            other => panic!("acquire answered {other}"),
        }
    }

    fn poll(&mut self, client: Client, window: i64, wishes: &[(Token, i64)]) -> Answer {
        let mut args = vec![format!("{client:?}"), window.to_string()];
        for (token, ttl) in wishes {
            args.extend([token.text(), ttl.to_string()]);
        }
        let reply = self.script("poll", &args);
        let Value::Array(parts) = reply else { panic!("poll answered {reply:?}") };
        let states = parts[2..].iter().zip(wishes).map(|(state, (token, _))| match state {
            Value::Array(state) => match (&text(&state[0])[..], state.get(1)) {
                ("held", Some(grant)) => {
                    self.slots.insert(*token, slot(&state[2]));
                    Standing::Held(fence(grant))
                }
                ("queued", Some(rank)) => Standing::Queued(number(rank)),
                ("gone", None) => Standing::Gone,
                _ => panic!("poll answered {state:?}"),
            },
            _ => panic!("poll answered {state:?}"),
        });
        Answer::Polled(holding(&parts), states.collect())
    }

    fn inspect(&mut self) -> Answer {
        let reply = self.script("inspect", &[]);
        let Value::Array(parts) = reply else { panic!("inspect answered {reply:?}") };
        let waiters = number(&parts[0]);
        let Some(Value::Array(holder)) = parts.get(1) else {
            let holding = Holding { remaining: -2, foreign: false };
            return Answer::Inspected { holding, grant: None, waiters };
        };
        let known = !text(&holder[2]).is_empty();
        let grant = known.then(|| (fence(&holder[2]), number(&holder[3]), text(&holder[5])));
        let holding = Holding { remaining: number(&holder[4]), foreign: number(&holder[1]) == 1 };
        Answer::Inspected { holding, grant, waiters }
    }

    fn foreign_take(&mut self, ttl: Option<i64>) -> bool {
        let ttl = ttl.map(|ttl| ttl.to_string());
        let mut words = vec!["SET", KEYS[0], FOREIGN, "NX"];
        if let Some(ttl) = &ttl {
            words.extend(["PX", ttl]);
        }
        self.server.command(&words) == Value::Okay
    }

    /// Who was told of a grant. Whoever may let in others does so, as a client would.
    fn told(&mut self) -> Vec<Told> {
        let mut told = Vec::new();
        loop {
            let heard = self.server.heard();
            if heard.is_empty() {
                return told;
            }
            for (connection, payload) in heard {
                let payload = String::from_utf8_lossy(&payload).into_owned();
                let (token, fence, ttl, slot, more) = match payload.split(' ').collect::<Vec<_>>()[..]
                {
                    ["G", token, fence, ttl, lock] if lock == KEYS[0] => {
                        (token, fence, ttl, 0, Token::parse(token).mode() != Mode::Exclusive)
                    }
                    ["S", token, fence, ttl, slot, more, lock] if lock == KEYS[0] => {
                        (token, fence, ttl, parse(slot), more == "1")
                    }
                    _ => panic!("the message {payload:?}"),
                };
                let token = Token::parse(token);
                self.slots.insert(token, u16::try_from(slot).unwrap_or(u16::MAX));
                told.push(Told {
                    client: Client(u8::try_from(connection).unwrap_or(u8::MAX)),
                    token,
                    fence: parse(fence),
                    ttl: parse(ttl),
                });
                if more {
                    self.script("admit", &[]);
                }
            }
        }
    }
}

impl<S: Server> Locks for Scripted<S> {
    fn features(&self) -> Features {
        Features::REDIS
    }

    fn set_clock(&mut self, now_us: i64) {
        self.server.set_clock(now_us);
    }

    fn step(&mut self, op: &Op) -> (Answer, Vec<Told>) {
        let answer = match op {
            Op::Clock(_) | Op::ToExpiry(_) => Answer::Nothing,
            Op::Acquire(wish) => self.acquire(wish),
            Op::Poll(client, window, wishes) => self.poll(*client, *window, wishes),
            Op::Release(token) => {
                let answers = [Answer::NotHeld, Answer::Freed, Answer::HandedOn];
                pick(answers, self.code(token.script("release"), &[token.text()]))
            }
            Op::ForceRelease => {
                let answers = [Answer::NotHeld, Answer::Freed, Answer::HandedOn];
                pick(answers, self.code("force_release", &[]))
            }
            Op::Cancel(token) => {
                let answers = [Answer::NothingToCancel, Answer::LeftQueue, Answer::PassedOn];
                pick(answers, self.code("cancel", &[token.text()]))
            }
            Op::Extend(token, ttl) => {
                let answers = [Answer::Extended(false), Answer::Extended(true)];
                pick(answers, self.code(token.script("extend"), &[token.text(), ttl.to_string()]))
            }
            Op::Inspect => self.inspect(),
            Op::ForeignTake(ttl) => Answer::Foreign(self.foreign_take(*ttl)),
            Op::ForeignRelease => {
                let ours = self.server.command(&["GET", KEYS[0]]);
                let ours = ours == Value::BulkString(FOREIGN.as_bytes().to_vec());
                Answer::Foreign(ours && self.delete(KEYS[0]))
            }
            Op::Listen(client, listens) => {
                let channel = model::channel(&format!("{client:?}"));
                self.server.listen(client.0.into(), &channel, *listens);
                Answer::Nothing
            }
            Op::Forget => {
                self.server.command(&["FLUSHALL"]);
                Answer::Nothing
            }
            Op::ForgetRecord | Op::Delete => {
                self.delete(if *op == Op::Delete { KEYS[0] } else { KEYS[1] });
                Answer::Nothing
            }
        };
        (answer, self.told())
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

fn pick<const N: usize>(answers: [Answer; N], code: i64) -> Answer {
    let answer = usize::try_from(code).ok().and_then(|at| answers.into_iter().nth(at));
    match answer {
        Some(answer) => answer,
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

/// From its two parts, remaining and foreign.
fn holding(parts: &[Value]) -> Holding {
    Holding { remaining: number(&parts[0]), foreign: number(&parts[1]) == 1 }
}
