//! The state of a small fake Redis: its keys, its clock and its subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redis::Value;

use crate::commands;

/// A string of bytes, shared between the states that have it in common.
pub type Bytes = Arc<[u8]>;

/// The id of a connection to the server.
pub type Connection = u32;

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Data {
    /// A string.
    Text(Bytes),
    /// A sorted set.
    Zset(Arc<Zset>),
    /// A hash.
    Hash(Arc<BTreeMap<Bytes, Bytes>>),
}

/// A sorted set, as ordered pairs of score and member. Scores are whole numbers.
pub type Zset = Vec<(i64, Bytes)>;

/// A key's value, and when it expires.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The key's value.
    pub data: Data,
    /// The last ms of the server's clock at which the key exists.
    pub expires: Option<i64>,
}

/// A pub/sub channel. Shard channels have a separate namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Channel {
    /// Whether this is a shard channel (`SSUBSCRIBE`).
    pub shard: bool,
    /// The channel's name.
    pub name: Bytes,
}

/// A published message, and the connections that were subscribed at the time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Published {
    /// The channel that it was published to.
    pub channel: Channel,
    /// The message's content.
    pub payload: Bytes,
    /// The receivers, sorted by id. One that also has a pattern subscription appears twice.
    pub to: Vec<Connection>,
}

/// The fake server. Equal states compare equal, as expired keys are removed at once and every
/// collection is ordered. A real server may keep an expired key until it is accessed, and show it
/// again if the clock steps back; this one never does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Keyspace {
    pub(crate) keys: BTreeMap<Bytes, Entry>,
    now_us: i64,
    subscriptions: BTreeMap<Channel, BTreeSet<Connection>>,
    /// Connections that subscribed with `PSUBSCRIBE *`, which NUMSUB does not count.
    pattern_subscribers: BTreeSet<Connection>,
    out_of_memory: bool,
    pub(crate) is_read_only: bool,
    pub(crate) lacks_replicas: bool,
    pub(crate) denies_channels: bool,
    pub(crate) info: Option<Bytes>,
}

impl Keyspace {
    /// Creates an empty server with its clock at `now_us`, in µs since 1970.
    pub fn new(now_us: i64) -> Self {
        Self { now_us, ..Self::default() }
    }

    /// The server's clock, in µs since 1970.
    pub fn now_us(&self) -> i64 {
        self.now_us
    }

    /// The server's clock in whole ms, the unit of expiries.
    pub fn now_ms(&self) -> i64 {
        self.now_us.div_euclid(1000)
    }

    /// Sets the clock, forward or back. Keys that have expired by then are removed for good.
    pub fn set_clock(&mut self, now_us: i64) {
        self.now_us = now_us;
        let now = self.now_ms();
        self.keys.retain(|_, entry| entry.expires.is_none_or(|expires| now <= expires));
    }

    /// Returns the earliest time, in µs, at which a key has expired.
    pub fn next_expiry(&self) -> Option<i64> {
        self.keys.values().filter_map(|entry| entry.expires).min().map(|last| (last + 1) * 1000)
    }

    /// Makes every command that may allocate fail, as under `maxmemory` with `noeviction`.
    pub fn set_out_of_memory(&mut self, out: bool) {
        self.out_of_memory = out;
    }

    /// Makes every write of a script fail, as on a replica.
    pub fn set_read_only(&mut self, is_read_only: bool) {
        self.is_read_only = is_read_only;
    }

    /// Makes every write of a script fail, as under a `min-replicas-to-write` that is not met.
    pub fn set_lacks_replicas(&mut self, lacks_replicas: bool) {
        self.lacks_replicas = lacks_replicas;
    }

    /// Makes every message of a script fail, as for a user without channels.
    pub fn set_denies_channels(&mut self, denies_channels: bool) {
        self.denies_channels = denies_channels;
    }

    /// Sets the reply to `INFO`, for any section.
    pub fn set_info(&mut self, info: &str) {
        self.info = Some(info.as_bytes().into());
    }

    /// Whether commands that may allocate currently fail.
    pub fn is_out_of_memory(&self) -> bool {
        self.out_of_memory
    }

    /// Iterates over the keys in sorted order.
    pub fn keys(&self) -> impl Iterator<Item = (&Bytes, &Entry)> {
        self.keys.iter()
    }

    /// Returns a key's value and expiry.
    pub fn entry(&self, key: impl AsRef<[u8]>) -> Option<&Entry> {
        self.keys.get(key.as_ref())
    }

    /// Whether the server has no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Executes a client's command, and returns its reply and the messages that it published.
    /// Panics at a command or option that this fake does not implement.
    pub fn command<A: AsRef<[u8]>>(&mut self, args: &[A]) -> (Value, Vec<Published>) {
        let args: Vec<Bytes> = args.iter().map(|arg| arg.as_ref().into()).collect();
        let mut published = Vec::new();
        match commands::call(self, &args, &mut published) {
            Ok(reply) => (reply.into_value(), published),
            Err(unsupported) => panic!("the fake Redis does not know {unsupported}"),
        }
    }

    /// Runs `SET key value NX PX ttl`, a foreign client's acquire, and returns whether it
    /// succeeded.
    pub fn set_nx_px(&mut self, key: &[u8], value: &[u8], ttl_ms: u64) -> bool {
        let ttl = ttl_ms.to_string();
        self.command(&[b"SET", key, value, b"NX", b"PX", ttl.as_bytes()]).0 == Value::Okay
    }

    /// Deletes the key if it has this value, a foreign client's release, and returns whether it
    /// did.
    pub fn compare_and_delete(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.get(key).as_deref() == Some(value) && self.delete(key)
    }

    /// Returns a key's value, or `None` if the key is missing or is not a string.
    pub fn get(&self, key: &[u8]) -> Option<Bytes> {
        match &self.keys.get(key)?.data {
            Data::Text(text) => Some(text.clone()),
            _ => None,
        }
    }

    /// Deletes a key, and returns whether it existed.
    pub fn delete(&mut self, key: &[u8]) -> bool {
        self.keys.remove(key).is_some()
    }

    /// Stores a key with its expiry, like `RESTORE` when a cluster's slot moves.
    pub fn restore(&mut self, key: Bytes, entry: Entry) {
        self.keys.insert(key, entry);
    }

    /// Removes all keys, like FLUSHALL. Subscriptions stay, so to simulate a restart, also call
    /// [`disconnect`](Self::disconnect).
    pub fn flush(&mut self) {
        self.keys.clear();
    }

    /// Restores the keys of an older state, like the promotion of a lagging replica. The clock and
    /// the connections stay.
    pub fn go_back_to(&mut self, older: &Self) {
        self.keys.clone_from(&older.keys);
        self.set_clock(self.now_us);
    }

    /// Subscribes a connection to a channel.
    pub fn subscribe(&mut self, connection: Connection, channel: impl AsRef<[u8]>) {
        self.listen(connection, false, channel.as_ref());
    }

    /// Subscribes a connection to a shard channel.
    pub fn subscribe_shard(&mut self, connection: Connection, channel: impl AsRef<[u8]>) {
        self.listen(connection, true, channel.as_ref());
    }

    /// Subscribes a connection to all channels, by a pattern.
    pub fn subscribe_all(&mut self, connection: Connection) {
        self.pattern_subscribers.insert(connection);
    }

    /// Unsubscribes a connection from the plain and the shard channel of this name.
    pub fn unsubscribe(&mut self, connection: Connection, channel: impl AsRef<[u8]>) {
        self.drop_listeners(connection, |name| *name == *channel.as_ref());
    }

    /// Removes all subscriptions of a closed connection.
    pub fn disconnect(&mut self, connection: Connection) {
        self.drop_listeners(connection, |_| true);
        self.pattern_subscribers.remove(&connection);
    }

    /// Whether the channel has a subscriber, not counting patterns.
    pub fn is_heard(&self, channel: impl AsRef<[u8]>) -> bool {
        self.subscribers(&Channel { shard: false, name: channel.as_ref().into() }) > 0
    }

    fn listen(&mut self, connection: Connection, shard: bool, name: &[u8]) {
        let channel = Channel { shard, name: name.into() };
        self.subscriptions.entry(channel).or_default().insert(connection);
    }

    fn drop_listeners(&mut self, connection: Connection, of: impl Fn(&[u8]) -> bool) {
        self.subscriptions.retain(|channel, listeners| {
            if of(&channel.name) {
                listeners.remove(&connection);
            }
            !listeners.is_empty()
        });
    }

    /// Counts a channel's subscribers, not counting patterns.
    pub(crate) fn subscribers(&self, channel: &Channel) -> usize {
        self.subscriptions.get(channel).map_or(0, BTreeSet::len)
    }

    /// Returns the connections that receive a message on this channel, including by pattern.
    pub(crate) fn listeners(&self, channel: &Channel) -> Vec<Connection> {
        let mut to: Vec<_> =
            self.subscriptions.get(channel).into_iter().flatten().copied().collect();
        if !channel.shard {
            to.extend(&self.pattern_subscribers);
            to.sort_unstable();
        }
        to
    }
}
