//! The server: runs the shipped scripts on the fake keyspace, and reads the lock's state from it.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use fencelock::model::{Moment, Reply, Token};
use fencelock_reference::keyspace::Data;
use fencelock_reference::{Keyspace, Published, Scripts};

use crate::fingerprint::fingerprint;
use crate::wire::ScriptCall;

/// The server's clock at the start of a path, in µs. It gives fences their usual 16 digits.
const EPOCH: i64 = 1_700_000_000_000_000;
/// The clients' clock at the start of a path.
pub(crate) const START: Moment = Moment::from_nanos(1_000_000_000_000);
/// The cache of script results is cleared when it reaches this size.
const MAX_CACHED_RUNS: usize = 200_000;

pub(crate) const L: &[u8] = b"a";
pub(crate) const F: &[u8] = b"{a}:fl:f";
pub(crate) const Q: &[u8] = b"{a}:fl:q";
pub(crate) const W: &[u8] = b"{a}:fl:w";
/// The value that a foreign holder stores in the lock's key.
pub(crate) const FOREIGN: &[u8] = b"somebody";

/// The server's state, with its cached hash.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    keyspace: Arc<Keyspace>,
    hash: u64,
    /// How far the server's clock is ahead of the clients', in µs.
    pub(crate) ahead: i64,
    /// Whether the lock's key is evicted. The rules go on seeing it, as it must come back unchanged.
    /// It is removed right before the next script.
    pub(crate) is_evicted: bool,
}

impl Hash for Server {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hash.hash(state);
        self.ahead.hash(state);
        self.is_evicted.hash(state);
    }
}

/// A grant, as the server records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) token: Token,
    pub(crate) fence: u64,
}

/// A waiter in the queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueEntry {
    pub(crate) token: Option<Token>,
    /// Whether the waiter's client is alive, as far as the server can tell.
    pub(crate) lives: bool,
    /// Whether the waiter is notified of its grant by a message.
    pub(crate) gets_message: bool,
}

impl Server {
    pub(crate) fn new() -> Self {
        let keyspace = Arc::new(Keyspace::new(EPOCH));
        let mut server = Self { keyspace, hash: 0, ahead: 0, is_evicted: false };
        server.change(|_| ());
        server
    }

    pub(crate) fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    fn put(&mut self, keyspace: Arc<Keyspace>) {
        self.hash = fingerprint(&keyspace);
        self.keyspace = keyspace;
    }

    pub(crate) fn change<T>(&mut self, change: impl FnOnce(&mut Keyspace) -> T) -> T {
        let mut keyspace = (*self.keyspace).clone();
        let result = change(&mut keyspace);
        self.put(Arc::new(keyspace));
        result
    }

    /// Evicts every key that has an expiry.
    pub(crate) fn evict(&mut self) {
        self.is_evicted = true;
        self.change(|keyspace| {
            let others = keyspace.keys().filter(|(key, it)| it.expires.is_some() && ***key != *L);
            for key in others.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                keyspace.delete(&key);
            }
        });
    }

    /// What the server's clock shows at a moment.
    fn clock(&self, now: Moment) -> i64 {
        let passed = i64::try_from((now.nanos() - START.nanos()) / 1000).unwrap_or(i64::MAX / 2);
        EPOCH + passed + self.ahead
    }

    pub(crate) fn set_clock(&mut self, now: Moment) {
        let clock = self.clock(now);
        if clock != self.keyspace.now_us() {
            self.change(|keyspace| keyspace.set_clock(clock));
        }
    }

    /// Converts a time of the server's clock, in µs, to the clients' clock.
    fn moment(&self, clock: i64) -> Moment {
        let passed = u64::try_from(clock - self.ahead - EPOCH).unwrap_or(0);
        Moment::from_nanos(START.nanos() + passed * 1000)
    }

    /// The moment at which the lock will have expired.
    pub(crate) fn lapses(&self) -> Option<Moment> {
        self.expiry_of(L)
    }

    pub(crate) fn expiry_of(&self, key: &[u8]) -> Option<Moment> {
        let expires = self.keyspace.entry(key)?.expires?;
        Some(self.moment((expires + 1) * 1000))
    }

    /// The token of the sole holder; `None` if there is none, or it is foreign. A lock with a fixed
    /// expiry is identified by the token of the attempt that took it.
    pub(crate) fn holder(&self) -> Option<Token> {
        if self.is_fixed() {
            return self.record().map(|record| record.token);
        }
        Token::parse(&self.keyspace.get(L)?)
    }

    /// Whether the lock is held with a fixed expiry. Every other grant writes a record without `~`.
    pub(crate) fn is_fixed(&self) -> bool {
        let is_recorded = self.keyspace.get(F).is_some_and(|record| record.contains(&b'~'));
        is_recorded && !self.is_free() && !self.is_foreign()
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.keyspace.get(L).as_deref() == Some(FOREIGN)
    }

    pub(crate) fn is_free(&self) -> bool {
        self.keyspace.entry(L).is_none()
    }

    pub(crate) fn record(&self) -> Option<Record> {
        let record = self.keyspace.get(F)?;
        let mut parts = record.splitn(4, |&byte| byte == b' ');
        let fence = std::str::from_utf8(parts.next()?).ok()?.parse().ok()?;
        let token = parts.nth(1)?;
        let token = Token::parse(token.split(|&byte| byte == b'~').nth(2).unwrap_or(token))?;
        Some(Record { token, fence })
    }

    /// All waiters, in queue order.
    pub(crate) fn queue(&self) -> Vec<QueueEntry> {
        let keyspace = &self.keyspace;
        let Some(Data::Zset(queue)) = keyspace.entry(Q).map(|entry| &entry.data) else {
            return Vec::new();
        };
        let meta = match keyspace.entry(W).map(|entry| &entry.data) {
            Some(Data::Hash(meta)) => Some(meta),
            _ => None,
        };
        let entry = |(_, member): &(i64, Arc<[u8]>)| {
            let words = |key: &[u8]| meta.and_then(|meta| text(meta.get(key)?));
            let of_token = words(member).unwrap_or_default();
            let mut of_token = of_token.split(' ');
            let client = of_token.next().unwrap_or_default();
            let gets_message = of_token.nth(1) == Some("P");
            let deadline = words(format!("@{client}").as_bytes())
                .and_then(|entry| entry.split(' ').next()?.parse::<i64>().ok());
            let heard = deadline.is_some_and(|deadline| deadline >= keyspace.now_ms());
            let lives = heard && (!gets_message || keyspace.is_heard(format!("fl:c:{client}")));
            QueueEntry { token: Token::parse(member), lives, gets_message }
        };
        queue.iter().map(entry).collect()
    }
}

fn text(bytes: &Arc<[u8]>) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

/// Runs scripts, and caches the result of each call in each state of the server.
#[derive(Debug)]
pub(crate) struct Runner {
    /// The guarded scripts if the server may evict keys, and otherwise the plain ones.
    scripts: Scripts,
    cache: HashMap<(u64, u64), CachedRun>,
}

#[derive(Debug)]
struct CachedRun {
    keyspace: Arc<Keyspace>,
    hash: u64,
    reply: Reply,
    published: Arc<[Published]>,
}

impl Runner {
    pub(crate) fn new(scripts: Scripts) -> Self {
        Self { scripts, cache: HashMap::new() }
    }

    pub(crate) fn run(
        &mut self,
        server: &mut Server,
        call: &ScriptCall,
    ) -> (Reply, Arc<[Published]>) {
        if std::mem::take(&mut server.is_evicted) {
            server.change(|keyspace| keyspace.delete(L));
        }
        let key = (server.hash, fingerprint(call));
        if let Some(ran) = self.cache.get(&key) {
            server.keyspace = ran.keyspace.clone();
            server.hash = ran.hash;
            return (ran.reply.clone(), ran.published.clone());
        }
        let mut keyspace = (*server.keyspace).clone();
        let args: Vec<_> = call.args.iter().chain(&call.guard_args).collect();
        let (reply, published) = self.scripts.run(&mut keyspace, call.sha1, &call.keys, &args);
        let reply = Reply::from(reply);
        server.put(Arc::new(keyspace));
        let published: Arc<[Published]> = published.into();
        if self.cache.len() >= MAX_CACHED_RUNS {
            self.cache.clear();
        }
        let ran = CachedRun {
            keyspace: server.keyspace.clone(),
            hash: server.hash,
            reply: reply.clone(),
            published: published.clone(),
        };
        self.cache.insert(key, ran);
        (reply, published)
    }
}
