//! A real server with a frozen clock, and its subscribers.

use std::collections::BTreeMap;

use fencelock::model;
use fencelock_reference::{Connection, Published, Server};
use fencelock_testserver::TestServer;
use redis::{Cmd, ConnectionLike, Value};

/// A script that returns the type, TTL and value of each key, with hash fields sorted.
const DUMP: &str = "
    local out = {}
    for i, key in ipairs(KEYS) do
        local kind, value = redis.call('TYPE', key).ok, false
        if kind == 'string' then value = redis.call('GET', key) end
        if kind == 'zset' then value = redis.call('ZRANGE', key, '0', '-1', 'WITHSCORES') end
        if kind == 'hash' then
            value = {}
            local fields = redis.call('HKEYS', key)
            table.sort(fields)
            for _, field in ipairs(fields) do
                value[#value + 1] = field
                value[#value + 1] = redis.call('HGET', key, field)
            end
        end
        out[i] = {kind, redis.call('PTTL', key), value}
    end
    return out";

/// The channel and payload of each message received, by connection.
pub(crate) type Received = BTreeMap<Connection, Vec<(Vec<u8>, Vec<u8>)>>;

struct Listener {
    connection: redis::Connection,
    id: Value,
}

pub(crate) struct RealServer {
    server: TestServer,
    control: redis::Connection,
    listeners: BTreeMap<Connection, Listener>,
    /// Every key that a test uses. They are accessed after each clock step, so that they expire.
    keys: Vec<Vec<u8>>,
}

impl RealServer {
    pub(crate) fn start(keys: &[Vec<u8>]) -> Self {
        let server = TestServer::start_with_clock();
        let mut control = server.connection();
        for text in model::scripts().map(|script| script.source) {
            redis::cmd("SCRIPT").arg("LOAD").arg(text).exec(&mut control).unwrap();
        }
        Self { server, control, listeners: BTreeMap::new(), keys: keys.to_vec() }
    }

    /// Whether this is Redis 6, which has no shard channels, and formats script errors differently.
    pub(crate) fn is_old(&mut self) -> bool {
        let info: redis::InfoDict =
            redis::cmd("INFO").arg("server").query(&mut self.control).unwrap();
        let version: String = info.get("redis_version").unwrap();
        version.starts_with("6.")
    }

    /// Empties the server, drops its subscribers, and sets its clock.
    pub(crate) fn reset(&mut self, now_us: i64) {
        for connection in self.listeners.keys().copied().collect::<Vec<_>>() {
            self.disconnect(connection);
        }
        self.set_out_of_memory(false);
        self.command(&["FLUSHALL"]);
        self.set_clock(now_us);
    }

    pub(crate) fn send(&mut self, cmd: &Cmd) -> Value {
        self.control.req_command(cmd).unwrap()
    }

    pub(crate) fn command<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Value {
        let mut cmd = Cmd::new();
        for word in words {
            cmd.arg(word.as_ref());
        }
        self.send(&cmd)
    }

    fn script(
        &mut self,
        how: &str,
        script: &str,
        keys: &[impl AsRef<[u8]>],
        args: &[impl AsRef<[u8]>],
    ) -> Value {
        let mut cmd = redis::cmd(how);
        cmd.arg(script).arg(keys.len());
        for key in keys {
            cmd.arg(key.as_ref());
        }
        for arg in args {
            cmd.arg(arg.as_ref());
        }
        self.send(&cmd)
    }

    /// Runs a script with EVALSHA.
    pub(crate) fn run(
        &mut self,
        sha1: &str,
        keys: &[impl AsRef<[u8]>],
        args: &[impl AsRef<[u8]>],
    ) -> Value {
        self.script("EVALSHA", sha1, keys, args)
    }

    /// Runs a script with EVAL.
    pub(crate) fn eval(
        &mut self,
        text: &str,
        keys: &[impl AsRef<[u8]>],
        args: &[impl AsRef<[u8]>],
    ) -> Value {
        self.script("EVAL", text, keys, args)
    }

    /// Returns each key's type, TTL and value.
    pub(crate) fn dump(&mut self) -> Value {
        let keys = self.keys.clone();
        self.eval(DUMP, &keys, &[""; 0])
    }

    pub(crate) fn set_clock(&mut self, now_us: i64) {
        self.server.stop_clock_at(now_us);
        // Access every key, as an expired one would otherwise return if the clock stepped back.
        let mut cmd = redis::cmd("EXISTS");
        self.send(cmd.arg(&self.keys));
    }

    pub(crate) fn set_out_of_memory(&mut self, out: bool) {
        let limit = if out { "1" } else { "0" };
        assert_eq!(self.command(&["CONFIG", "SET", "maxmemory", limit]), Value::Okay);
    }

    pub(crate) fn subscribe(&mut self, connection: Connection, how: &str, channel: &[u8]) {
        let listener = self.listeners.entry(connection).or_insert_with(|| {
            let mut made = self.server.connection();
            let id = made.req_command(redis::cmd("CLIENT").arg("ID")).unwrap();
            let mut listener = Listener { connection: made, id };
            listener.confirm("SUBSCRIBE", &marker(connection));
            listener
        });
        listener.confirm(how, channel);
    }

    pub(crate) fn unsubscribe(&mut self, connection: Connection, how: &str, channel: &[u8]) {
        if let Some(listener) = self.listeners.get_mut(&connection) {
            listener.confirm(how, channel);
        }
    }

    pub(crate) fn disconnect(&mut self, connection: Connection) {
        if let Some(listener) = self.listeners.remove(&connection) {
            let mut kill = redis::cmd("CLIENT");
            kill.arg("KILL").arg("ID");
            match listener.id {
                Value::Int(id) => kill.arg(id),
                other => panic!("not an id: {other:?}"),
            };
            assert_eq!(self.send(&kill), Value::Int(1));
        }
    }

    /// Returns the messages received since the last call. A marker message ends each connection's.
    pub(crate) fn received(&mut self) -> Received {
        for &connection in self.listeners.keys() {
            let mut cmd = redis::cmd("PUBLISH");
            self.control.req_command(cmd.arg(marker(connection)).arg("")).unwrap();
        }
        let received = self.listeners.iter_mut().map(|(&connection, listener)| {
            let marker = marker(connection);
            let mut received = Vec::new();
            loop {
                let message = listener.next();
                let payload = message[message.len() - 1].clone();
                let channel = message[message.len() - 2].clone();
                match &message[0][..] {
                    b"message" if channel == marker => break (connection, received),
                    // Skip markers that arrive through a pattern subscription.
                    _ if channel.starts_with(b"mark:") => {}
                    _ => received.push((channel, payload)),
                }
            }
        });
        received.filter(|(_, received)| !received.is_empty()).collect()
    }
}

fn marker(connection: Connection) -> Vec<u8> {
    format!("mark:{connection}").into_bytes()
}

impl Listener {
    /// Reads the next push message, and returns its strings without its integers.
    fn next(&mut self) -> Vec<Vec<u8>> {
        match self.connection.recv_response().unwrap() {
            Value::Array(words) => {
                let words = words.into_iter().filter_map(|word| match word {
                    Value::BulkString(word) => Some(word),
                    _ => None,
                });
                words.collect()
            }
            other => panic!("not a message: {other:?}"),
        }
    }

    /// Sends a subscribe or unsubscribe command, and waits for its confirmation.
    fn confirm(&mut self, how: &str, channel: &[u8]) {
        let cmd = redis::cmd(how).arg(channel).get_packed_command();
        self.connection.send_packed_command(&cmd).unwrap();
        let confirmed = how.to_lowercase().into_bytes();
        while self.next()[0] != confirmed {}
    }
}

/// Groups the fake's published messages by receiving connection.
pub(crate) fn received(published: &[Published]) -> Received {
    let mut received = Received::new();
    for message in published {
        for &connection in &message.to {
            let what = (message.channel.name.to_vec(), message.payload.to_vec());
            received.entry(connection).or_default().push(what);
        }
    }
    received
}

impl Server for RealServer {
    fn set_clock(&mut self, now_us: i64) {
        Self::set_clock(self, now_us);
    }

    fn run(&mut self, sha1: &str, keys: &[&str], args: &[String]) -> Value {
        Self::run(self, sha1, keys, args)
    }

    fn command(&mut self, words: &[&str]) -> Value {
        Self::command(self, words)
    }

    fn listen(&mut self, connection: Connection, channel: &str, listens: bool) {
        if listens {
            self.subscribe(connection, "SUBSCRIBE", channel.as_bytes());
        } else {
            self.unsubscribe(connection, "UNSUBSCRIBE", channel.as_bytes());
        }
    }

    fn received(&mut self) -> Vec<(Connection, Vec<u8>)> {
        let received = Self::received(self).into_iter();
        received
            .flat_map(|(to, received)| received.into_iter().map(move |(_, text)| (to, text)))
            .collect()
    }
}
