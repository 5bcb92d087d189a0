//! A Redis server with one lock, and helpers that call the scripts and parse their replies.

use std::cell::{Cell, RefCell};

use fencelock_testserver::TestServer;
use redis::{Cmd, Connection, ConnectionLike, FromRedisValue, RedisError, RedisResult, Value};

use super::lua::{self, Script};
use crate::common::HANG_LIMIT;

pub(crate) const TTL: i64 = 10_000;
pub(crate) const WINDOW: i64 = 10_000;
pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const DAY: i64 = 86_400_000;
/// The server's time when a test begins, and how far each command advances it.
const START_US: i64 = 1_800_000_000_000_000;
const COMMAND_US: i64 = 100;

/// The arguments of the acquire script.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) token: String,
    pub(crate) ttl: i64,
    pub(crate) wait: bool,
    pub(crate) client: String,
    pub(crate) mode: char,
    pub(crate) window: i64,
    pub(crate) ticket: i64,
    pub(crate) label: Vec<u8>,
}

/// Returns an acquire that waits for a notification. Its client id and token derive from `name`.
pub(crate) fn request(name: &str) -> Request {
    Request {
        token: format!("fl1-{name:-<22}"),
        ttl: TTL,
        wait: true,
        client: name.to_owned(),
        mode: 'P',
        window: WINDOW,
        ticket: 0,
        label: Vec::new(),
    }
}

/// Returns an acquire that waits by polling, and so needs no subscriber.
pub(crate) fn polling(name: &str) -> Request {
    Request { mode: '-', ..request(name) }
}

pub(crate) fn non_waiting(name: &str) -> Request {
    Request { wait: false, ..request(name) }
}

#[derive(Debug, PartialEq)]
pub(crate) enum AcquireReply {
    Held { fence: i64 },
    Busy { remaining: i64, foreign: i64 },
    Queued { rank: i64, remaining: i64, foreign: i64, ticket: i64 },
    Full,
}

impl AcquireReply {
    pub(crate) fn fence(&self) -> i64 {
        match self {
            Self::Held { fence } => *fence,
            other => panic!("not held: {other:?}"),
        }
    }

    /// Rank and ticket.
    pub(crate) fn place(&self) -> (i64, i64) {
        match self {
            Self::Queued { rank, ticket, .. } => (*rank, *ticket),
            other => panic!("not queued: {other:?}"),
        }
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum State {
    Held(i64),
    Queued(i64),
    Gone,
}

#[derive(Debug, PartialEq)]
pub(crate) struct PollReply {
    pub(crate) remaining: i64,
    pub(crate) foreign: i64,
    pub(crate) states: Vec<State>,
}

pub(crate) struct Stage {
    pub(crate) server: TestServer,
    pub(crate) lock: Vec<u8>,
    /// Whether the scripts get a watermark as their last key.
    has_watermark: bool,
    connection: RefCell<Connection>,
    /// The server's time. It advances only with the test's commands, so that no stall changes a TTL.
    now_us: Cell<i64>,
}

impl Stage {
    pub(crate) fn new() -> Self {
        Self::named("lock")
    }

    pub(crate) fn named(lock: impl Into<Vec<u8>>) -> Self {
        let server = TestServer::start_with_clock();
        server.stop_clock_at(START_US);
        let connection = RefCell::new(server.connection());
        Self {
            server,
            lock: lock.into(),
            has_watermark: false,
            connection,
            now_us: Cell::new(START_US),
        }
    }

    pub(crate) fn with_watermark() -> Self {
        Self { has_watermark: true, ..Self::new() }
    }

    /// The lock's key and its side keys.
    pub(crate) fn keys(&self) -> [Vec<u8>; 6] {
        let tagged = self.lock.contains(&b'{');
        let side = |letter: u8| {
            let (before, after): (&[u8], &[u8]) =
                if tagged { (b"", b":flt:") } else { (b"{", b"}:fl:") };
            [before, &self.lock, after, &[letter]].concat()
        };
        [self.lock.clone(), side(b'f'), side(b'q'), side(b'w'), side(b'h'), side(b'i')]
    }

    pub(crate) fn call(&self, cmd: &Cmd) -> RedisResult<Value> {
        self.now_us.set(self.now_us.get() + COMMAND_US);
        self.server.stop_clock_at(self.now_us.get());
        self.connection.borrow_mut().req_command(cmd)?.extract_error()
    }

    /// Runs a command, given as space-separated words. `L`, `F`, `Q` and `W` stand for the lock's keys.
    pub(crate) fn send<T: FromRedisValue>(&self, words: &str) -> T {
        let keys = self.keys();
        let mut cmd = Cmd::new();
        for word in words.split(' ') {
            match "LFQW".find(word) {
                Some(key) if word.len() == 1 => cmd.arg(&keys[key]),
                _ => cmd.arg(word),
            };
        }
        redis::from_redis_value(self.call(&cmd).unwrap()).unwrap()
    }

    /// Sets the record of the last grant, which `send` can't do as it contains spaces.
    pub(crate) fn set_record(&self, record: &str) {
        self.call(redis::cmd("SET").arg(&self.keys()[1]).arg(record)).unwrap();
    }

    /// The record of the last grant.
    pub(crate) fn record(&self) -> Option<String> {
        self.send("GET F")
    }

    /// The last grant's fence, with the whole record.
    pub(crate) fn last_grant(&self) -> (i64, String) {
        let record = self.record().unwrap();
        (record.split(' ').next().unwrap().parse().unwrap(), record)
    }

    pub(crate) fn now_ms(&self) -> i64 {
        let (seconds, micros): (i64, i64) = self.send("TIME");
        seconds * 1000 + micros / 1000
    }

    pub(crate) fn command(&self, script: &'static Script, keys: usize) -> Cmd {
        let _: () = redis::from_redis_value(
            self.call(redis::cmd("SCRIPT").arg("LOAD").arg(&script.plain.source)).unwrap(),
        )
        .unwrap();
        let mut cmd = redis::cmd("EVALSHA");
        let may_grant = keys > 2 && !script.plain.source.starts_with("-- inspect");
        let watermark = self.has_watermark && may_grant;
        cmd.arg(&script.plain.sha1).arg(keys + usize::from(watermark)).arg(&self.keys()[..keys]);
        cmd.arg(watermark.then_some("watermark:fl:w"));
        cmd
    }

    pub(crate) fn acquire_command(&self, request: &Request) -> Cmd {
        let mut cmd = self.command(lua::acquire(), 4);
        let Request { client, mode, window, ticket, .. } = request;
        let place = format!("{client} {mode} {window} {ticket}");
        let place = if request.wait { &*place } else { "" };
        cmd.arg(&request.token).arg(request.ttl);
        // Like the client, omit empty trailing arguments.
        match (place, &request.label[..]) {
            ("", b"") => &mut cmd,
            (place, b"") => cmd.arg(place),
            (place, label) => cmd.arg(place).arg(label),
        };
        cmd
    }

    pub(crate) fn poll_command(&self, client: &str, window: i64, requests: &[&Request]) -> Cmd {
        let mut cmd = self.command(lua::poll(), 6);
        cmd.arg(client).arg(window);
        for request in requests {
            cmd.arg(&request.token).arg(request.ttl);
        }
        cmd
    }

    pub(crate) fn release_command(&self, request: &Request) -> Cmd {
        let mut cmd = self.command(lua::release(), 4);
        cmd.arg(&request.token);
        cmd
    }

    pub(crate) fn force_release_command(&self) -> Cmd {
        self.command(lua::force_release(), 6)
    }

    pub(crate) fn cancel_command(&self, request: &Request) -> Cmd {
        let mut cmd = self.command(lua::cancel(), 6);
        cmd.arg(&request.token);
        cmd
    }

    pub(crate) fn extend_command(&self, request: &Request, ttl: i64) -> Cmd {
        let mut cmd = self.command(lua::extend(), 2);
        cmd.arg(&request.token).arg(ttl);
        cmd
    }

    pub(crate) fn inspect_command(&self) -> Cmd {
        self.command(lua::inspect(), 6)
    }

    pub(crate) fn acquire(&self, request: &Request) -> AcquireReply {
        parse_acquire_reply(self.call(&self.acquire_command(request)).unwrap())
    }

    /// An acquire that must fail.
    pub(crate) fn refused(&self, request: &Request) -> RedisError {
        self.call(&self.acquire_command(request)).unwrap_err()
    }

    pub(crate) fn poll(&self, request: &Request) -> PollReply {
        parse_poll_reply(
            self.call(&self.poll_command(&request.client, request.window, &[request])).unwrap(),
        )
    }

    pub(crate) fn release(&self, request: &Request) -> i64 {
        redis::from_redis_value(self.call(&self.release_command(request)).unwrap()).unwrap()
    }

    pub(crate) fn cancel(&self, request: &Request) -> i64 {
        redis::from_redis_value(self.call(&self.cancel_command(request)).unwrap()).unwrap()
    }

    pub(crate) fn extend(&self, request: &Request, ttl: i64) -> i64 {
        redis::from_redis_value(self.call(&self.extend_command(request, ttl)).unwrap()).unwrap()
    }

    /// The queue's tokens in their order.
    pub(crate) fn queue(&self) -> Vec<String> {
        self.send("ZRANGE Q 0 -1")
    }

    pub(crate) fn holder(&self) -> Option<String> {
        self.send("GET L")
    }

    /// A client's deadline and number of waiters.
    pub(crate) fn client(&self, name: &str) -> Option<(i64, i64)> {
        let entry: Option<String> = self.send(&format!("HGET W @{name}"));
        entry.map(|entry| {
            let (deadline, count) = entry.split_once(' ').unwrap();
            (deadline.parse().unwrap(), count.parse().unwrap())
        })
    }

    pub(crate) fn set_client(&self, name: &str, deadline: i64, count: i64) {
        let entry = format!("{deadline} {count}");
        let mut cmd = redis::cmd("HSET");
        cmd.arg(&self.keys()[3]).arg(format!("@{name}")).arg(entry);
        self.call(&cmd).unwrap();
    }

    /// Queues `count` waiters of one client, which has no subscriber.
    pub(crate) fn fill_queue(&self, client: &str, mode: char, count: i64) {
        let fill = "for i = 1, ARGV[3] do \
            redis.call('ZADD', KEYS[1], i, 'fill-' .. i) \
            redis.call('HSET', KEYS[2], 'fill-' .. i, ARGV[1] .. ' 10000 ' .. ARGV[2] .. ' ') \
            end";
        let mut cmd = redis::cmd("EVAL");
        cmd.arg(fill).arg(2).arg(&self.keys()[2..4]).arg(client).arg(mode.to_string()).arg(count);
        self.call(&cmd).unwrap();
        self.set_client(client, self.now_ms() + WINDOW, count);
    }

    /// Returns how often a command, or a subcommand such as `pubsub|numsub`, ran since `CONFIG RESETSTAT`.
    pub(crate) fn calls(&self, command: &str) -> i64 {
        let stats: String = self.send("INFO commandstats");
        let name = format!("cmdstat_{command}:calls=");
        let line = stats.lines().find_map(|line| line.strip_prefix(&name));
        line.map_or(0, |line| line.split(',').next().unwrap().parse().unwrap())
    }

    pub(crate) fn listen(&self, client: &str) -> Listener {
        Listener::on(self, "SUBSCRIBE", &format!("fl:c:{client}"))
    }

    /// Subscribes for the request's client, queues the request, and returns the subscriber.
    pub(crate) fn queued(&self, request: &Request) -> Listener {
        let listener = self.listen(&request.client);
        self.acquire(request).place();
        listener
    }

    /// A connection whose user may do everything but these commands.
    pub(crate) fn without(&self, commands: &[&str]) -> Connection {
        let denied: Vec<String> = commands.iter().map(|name| format!("-{name}")).collect();
        let user = format!("ACL SETUSER some on nopass ~* &* +@all {}", denied.join(" "));
        let _: () = self.send(&user);
        self.as_user("some")
    }

    pub(crate) fn as_user(&self, name: &str) -> Connection {
        let mut connection = self.server.connection();
        redis::cmd("AUTH").arg(name).arg("any").exec(&mut connection).unwrap();
        connection
    }

    /// Lowers `maxmemory`, so that the server refuses commands that may allocate.
    pub(crate) fn out_of_memory(&self) {
        let _: () = self.send("CONFIG SET maxmemory-policy noeviction");
        let _: () = self.send("CONFIG SET maxmemory 1");
        self.call(redis::cmd("SET").arg("x").arg("y")).unwrap_err();
    }
}

pub(crate) fn parse_acquire_reply(value: Value) -> AcquireReply {
    if let Value::BulkString(_) = value {
        return AcquireReply::Held { fence: read_fence(&value) };
    }
    let parts: Vec<Value> = redis::from_redis_value(value).unwrap();
    let int = |at: usize| match parts[at] {
        Value::Int(number) => number,
        ref other => panic!("not an integer: {other:?}"),
    };
    match (&parts[0], parts.len()) {
        (Value::BulkString(word), 3) if word == b"busy" => {
            AcquireReply::Busy { remaining: int(1), foreign: int(2) }
        }
        (Value::BulkString(word), 5) if word == b"queued" => AcquireReply::Queued {
            rank: int(1),
            remaining: int(2),
            foreign: int(3),
            ticket: int(4),
        },
        (Value::BulkString(word), 1) if word == b"full" => AcquireReply::Full,
        _ => panic!("unknown reply {parts:?}"),
    }
}

pub(crate) fn parse_poll_reply(value: Value) -> PollReply {
    let mut parts: Vec<Value> = redis::from_redis_value(value).unwrap();
    let states = parts.split_off(2).into_iter().map(|state| {
        let state: Vec<Value> = redis::from_redis_value(state).unwrap();
        match (&state[..], &state[0]) {
            ([_, fence, Value::Int(0)], Value::BulkString(word)) if word == b"held" => {
                State::Held(read_fence(fence))
            }
            // The third part is the token of this client's waiter that is first in the queue.
            (
                [_, Value::Int(rank)] | [_, Value::Int(rank), Value::BulkString(_)],
                Value::BulkString(word),
            ) if word == b"queued" => State::Queued(*rank),
            ([_], Value::BulkString(word)) if word == b"gone" => State::Gone,
            _ => panic!("unknown state {state:?}"),
        }
    });
    match parts[..] {
        [Value::Int(remaining), Value::Int(foreign)] => {
            PollReply { remaining, foreign, states: states.collect() }
        }
        _ => panic!("unknown reply {parts:?}"),
    }
}

/// Parses a fence, which the scripts always send as a decimal string.
fn read_fence(value: &Value) -> i64 {
    match value {
        Value::BulkString(digits) => std::str::from_utf8(digits).unwrap().parse().unwrap(),
        other => panic!("not a fence: {other:?}"),
    }
}

/// A connection that listens to one channel.
pub(crate) struct Listener {
    connection: Connection,
    publisher: Connection,
    publish: &'static str,
    channel: String,
}

impl Listener {
    pub(crate) fn on(stage: &Stage, subscribe: &str, channel: &str) -> Self {
        let mut connection = stage.server.connection();
        connection.set_read_timeout(Some(HANG_LIMIT)).unwrap();
        let cmd = redis::cmd(subscribe).arg(channel).get_packed_command();
        connection.send_packed_command(&cmd).unwrap();
        connection.recv_response().unwrap();
        let publish = if subscribe == "SSUBSCRIBE" { "SPUBLISH" } else { "PUBLISH" };
        let publisher = stage.server.connection();
        Self { connection, publisher, publish, channel: channel.to_owned() }
    }

    /// The next message.
    pub(crate) fn next(&mut self) -> Vec<u8> {
        let message = self.connection.recv_response().unwrap();
        let parts: Vec<Vec<u8>> = redis::from_redis_value(message).unwrap();
        parts.into_iter().next_back().unwrap()
    }

    pub(crate) fn assert_no_message(&mut self) {
        // Messages arrive in order, so any earlier message would precede this marker.
        let mut mark = redis::cmd(self.publish);
        mark.arg(&self.channel).arg("mark").exec(&mut self.publisher).unwrap();
        assert_eq!(String::from_utf8(self.next()).unwrap(), "mark");
    }
}
