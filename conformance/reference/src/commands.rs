//! The fake's implementation of the Redis commands that the scripts and foreign clients use.

use std::collections::BTreeMap;
use std::sync::Arc;

use redis::Value;

use crate::keyspace::{Bytes, Channel, Data, Entry, Keyspace, Published, Zset};

/// A reply to a command.
#[derive(Debug)]
pub(crate) enum Reply {
    Nil,
    Int(i64),
    Text(Bytes),
    Status(&'static str),
    Array(Vec<Self>),
    /// An error message, without the leading `-`.
    Error(String),
}

/// Describes a command or option that this fake does not implement, and must not guess at.
pub(crate) type Unsupported = String;

type Outcome = Result<Reply, CommandError>;

/// Why a command failed.
enum CommandError {
    /// An error that the server replies with.
    Refused(String),
    Unsupported(Unsupported),
}

/// The out-of-memory error, without the leading `-`.
const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

impl Reply {
    pub(crate) fn into_value(self) -> Value {
        match self {
            Self::Nil => Value::Nil,
            Self::Int(number) => Value::Int(number),
            Self::Text(text) => Value::BulkString(text.to_vec()),
            Self::Status("OK") => Value::Okay,
            Self::Status(status) => Value::SimpleString(status.to_owned()),
            Self::Array(parts) => Value::Array(parts.into_iter().map(Self::into_value).collect()),
            Self::Error(message) => error_value(&message),
        }
    }

    fn text(text: &[u8]) -> Self {
        Self::Text(text.into())
    }
}

/// Converts an error message into the value that a client would parse.
pub(crate) fn error_value(message: &str) -> Value {
    let line = format!("-{}\r\n", message.replace(['\r', '\n'], " "));
    match redis::parse_redis_value(line.as_bytes()) {
        Ok(value) => value,
        Err(error) => panic!("{message:?} is no error: {error}"),
    }
}

/// A command's entry in the server's command table.
struct CommandSpec {
    /// The number of words, including the name. A negative number is a minimum.
    arity: isize,
    write: bool,
    deny_oom: bool,
    run: fn(&mut Call<'_>) -> Outcome,
}

#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a method of `Call<'a>` itself is of one lifetime"
)]
fn spec(name: &[u8]) -> Option<CommandSpec> {
    type Run = fn(&mut Call<'_>) -> Outcome;
    let spec =
        |arity, (write, deny_oom), run: Run| Some(CommandSpec { arity, write, deny_oom, run });
    let (read, write, grow) = ((false, false), (true, false), (true, true));
    match name {
        b"GET" => spec(2, read, |call| call.get()),
        b"MGET" => spec(-2, read, |call| Ok(call.mget())),
        b"SET" => spec(-3, grow, |call| call.set()),
        b"INCR" => spec(2, grow, |call| call.incr()),
        b"DEL" => spec(-2, write, |call| Ok(call.del())),
        b"EXISTS" => spec(-2, read, |call| Ok(call.exists())),
        b"PTTL" => spec(2, read, |call| Ok(call.pttl())),
        b"PEXPIRE" => spec(-3, write, |call| call.pexpire()),
        b"SCAN" => spec(-2, read, |call| call.scan()),
        b"TIME" => spec(1, read, |call| Ok(call.time())),
        b"INFO" => {
            spec(-1, read, |call| Ok(Reply::Text(call.keyspace.info.clone().unwrap_or_default())))
        }
        b"HGET" => spec(3, read, |call| call.hget()),
        b"HMGET" => spec(-3, read, |call| call.hmget()),
        b"HLEN" => spec(2, read, |call| call.hlen()),
        b"HSET" => spec(-4, grow, |call| call.hset()),
        b"HDEL" => spec(-3, write, |call| call.hdel()),
        b"ZADD" => spec(-4, grow, |call| call.zadd()),
        b"ZREM" => spec(-3, write, |call| call.zrem()),
        b"ZRANGE" => spec(-4, read, |call| call.zrange()),
        b"ZRANK" => spec(-3, read, |call| call.zrank()),
        b"ZSCORE" => spec(3, read, |call| call.zscore()),
        b"ZCARD" => spec(2, read, |call| call.zcard()),
        b"PUBLISH" => spec(3, read, |call| Ok(call.publish(false))),
        b"SPUBLISH" => spec(3, read, |call| Ok(call.publish(true))),
        b"PUBSUB" => spec(-2, read, |call| call.pubsub()),
        b"FLUSHALL" => spec(-1, write, |call| call.flushall()),
        _ => None,
    }
}

fn find_spec(args: &[Bytes]) -> Result<CommandSpec, Unsupported> {
    let name = args.first().map_or(&[][..], |name| name);
    let found = spec(name).or_else(|| spec(&name.to_ascii_uppercase()));
    found.ok_or_else(|| format!("the command {}", format_command(args)))
}

fn matches_arity(arity: isize, words: usize) -> bool {
    if arity < 0 { words >= arity.unsigned_abs() } else { words == arity.unsigned_abs() }
}

/// Executes a client's command.
pub(crate) fn call(
    keyspace: &mut Keyspace,
    args: &[Bytes],
    published: &mut Vec<Published>,
) -> Result<Reply, Unsupported> {
    let spec = find_spec(args)?;
    if !matches_arity(spec.arity, args.len()) {
        let name = String::from_utf8_lossy(&args[0]).to_lowercase();
        return Ok(Reply::Error(format!("ERR wrong number of arguments for '{name}' command")));
    }
    if spec.deny_oom && keyspace.is_out_of_memory() {
        return Ok(Reply::Error(OOM.to_owned()));
    }
    run(&spec, keyspace, args, published)
}

/// Executes a script's command. `dirty` is set once the script has written; after that, Redis no
/// longer rejects its commands for lack of memory.
pub(crate) fn call_from_script(
    keyspace: &mut Keyspace,
    args: &[Bytes],
    dirty: &mut bool,
    published: &mut Vec<Published>,
) -> Result<Reply, Unsupported> {
    let spec = find_spec(args)?;
    if !matches_arity(spec.arity, args.len()) {
        let message = "ERR Wrong number of args calling Redis command from script";
        return Ok(Reply::Error(message.to_owned()));
    }
    if keyspace.denies_channels && args[0].ends_with(b"PUBLISH") {
        let message = "ERR The user executing the script can't publish to the specified channel";
        return Ok(Reply::Error(message.to_owned()));
    }
    if spec.write && keyspace.is_read_only {
        return Ok(Reply::Error(
            "READONLY You can't write against a read only replica.".to_owned(),
        ));
    }
    if spec.write && keyspace.lacks_replicas {
        return Ok(Reply::Error("NOREPLICAS Not enough good replicas to write.".to_owned()));
    }
    if spec.deny_oom && !*dirty && keyspace.is_out_of_memory() {
        return Ok(Reply::Error(OOM.to_owned()));
    }
    *dirty |= spec.write;
    run(&spec, keyspace, args, published)
}

fn run(
    spec: &CommandSpec,
    keyspace: &mut Keyspace,
    args: &[Bytes],
    published: &mut Vec<Published>,
) -> Result<Reply, Unsupported> {
    match (spec.run)(&mut Call { keyspace, args, published }) {
        Ok(reply) => Ok(reply),
        Err(CommandError::Refused(message)) => Ok(Reply::Error(message)),
        Err(CommandError::Unsupported(what)) => Err(what),
    }
}

fn format_command(args: &[Bytes]) -> String {
    let words: Vec<_> = args.iter().map(|arg| arg.escape_ascii().to_string()).collect();
    words.join(" ")
}

fn refused(message: &str) -> CommandError {
    CommandError::Refused(message.to_owned())
}

fn wrong_type() -> CommandError {
    refused("WRONGTYPE Operation against a key holding the wrong kind of value")
}

fn syntax_error() -> CommandError {
    refused("ERR syntax error")
}

/// Parses an integer as strictly as Redis: no `+`, no spaces, no leading zeros.
fn integer(word: &[u8]) -> Result<i64, CommandError> {
    let number = std::str::from_utf8(word).ok().and_then(|word| word.parse::<i64>().ok());
    match number {
        Some(number) if number.to_string().as_bytes() == word => Ok(number),
        _ => Err(refused("ERR value is not an integer or out of range")),
    }
}

/// Converts an inclusive Redis range into indices. Negative positions count from the end.
fn range(from: i64, until: i64, length: usize) -> std::ops::Range<usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { length + at } else { at };
    let (from, until) = (place(from).max(0), place(until).min(length - 1));
    let index = |at: i64| usize::try_from(at).unwrap_or(0);
    if from > until { 0..0 } else { index(from)..index(until + 1) }
}

/// Whether a key matches a pattern whose only special characters are `*` and `\`.
fn matches_pattern(pattern: &[u8], key: &[u8]) -> bool {
    match pattern {
        [] => key.is_empty(),
        [b'*', rest @ ..] => (0..=key.len()).any(|at| matches_pattern(rest, &key[at..])),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
            key.first() == Some(byte) && matches_pattern(rest, &key[1..])
        }
    }
}

/// A command that is being executed.
struct Call<'a> {
    keyspace: &'a mut Keyspace,
    args: &'a [Bytes],
    published: &'a mut Vec<Published>,
}

impl<'a> Call<'a> {
    fn unsupported(&self) -> CommandError {
        CommandError::Unsupported(format!("this form of the command {}", format_command(self.args)))
    }

    fn key(&self) -> &'a Bytes {
        &self.args[1]
    }

    fn word(&self, at: usize) -> Vec<u8> {
        self.args[at].to_ascii_uppercase()
    }

    fn string(&self) -> Result<Option<&Bytes>, CommandError> {
        match self.keyspace.keys.get(self.key()).map(|entry| &entry.data) {
            None => Ok(None),
            Some(Data::Text(text)) => Ok(Some(text)),
            Some(_) => Err(wrong_type()),
        }
    }

    fn hash(&self) -> Result<Option<&BTreeMap<Bytes, Bytes>>, CommandError> {
        match self.keyspace.keys.get(self.key()).map(|entry| &entry.data) {
            None => Ok(None),
            Some(Data::Hash(hash)) => Ok(Some(hash)),
            Some(_) => Err(wrong_type()),
        }
    }

    fn zset(&self) -> Result<Option<&Zset>, CommandError> {
        match self.keyspace.keys.get(self.key()).map(|entry| &entry.data) {
            None => Ok(None),
            Some(Data::Zset(zset)) => Ok(Some(zset)),
            Some(_) => Err(wrong_type()),
        }
    }

    /// Returns the hash at the key, and creates it if the key is missing.
    fn hash_or_insert(&mut self) -> Result<&mut BTreeMap<Bytes, Bytes>, CommandError> {
        let key = self.key().clone();
        let fresh = || Entry { data: Data::Hash(Arc::default()), expires: None };
        match &mut self.keyspace.keys.entry(key).or_insert_with(fresh).data {
            Data::Hash(hash) => Ok(Arc::make_mut(hash)),
            _ => Err(wrong_type()),
        }
    }

    fn zset_or_insert(&mut self) -> Result<&mut Zset, CommandError> {
        let key = self.key().clone();
        let fresh = || Entry { data: Data::Zset(Arc::default()), expires: None };
        match &mut self.keyspace.keys.entry(key).or_insert_with(fresh).data {
            Data::Zset(zset) => Ok(Arc::make_mut(zset)),
            _ => Err(wrong_type()),
        }
    }

    fn delete(&mut self) {
        self.keyspace.keys.remove(self.key());
    }

    fn get(&mut self) -> Outcome {
        Ok(self.string()?.map_or(Reply::Nil, |text| Reply::Text(text.clone())))
    }

    fn mget(&mut self) -> Reply {
        let values = self.args[1..].iter().map(|key| self.keyspace.get(key));
        Reply::Array(values.map(|value| value.map_or(Reply::Nil, Reply::Text)).collect())
    }

    fn set(&mut self) -> Outcome {
        let (mut nx, mut keep, mut get, mut ttl) = (false, false, false, None);
        let mut at = 3;
        while at < self.args.len() {
            match &self.word(at)[..] {
                b"NX" => nx = true,
                b"GET" => get = true,
                b"KEEPTTL" if ttl.is_none() => keep = true,
                b"PX" if !keep && ttl.is_none() && at + 1 < self.args.len() => {
                    at += 1;
                    ttl = Some(&self.args[at]);
                }
                b"XX" | b"EX" | b"EXAT" | b"PXAT" => return Err(self.unsupported()),
                _ => return Err(syntax_error()),
            }
            at += 1;
        }
        // Only Redis 7.0 and later allow NX together with GET.
        if nx && get {
            return Err(self.unsupported());
        }
        let mut expires = None;
        if let Some(ttl) = ttl {
            let last = self.keyspace.now_ms().checked_add(integer(ttl)?);
            match last.filter(|_| !ttl.starts_with(b"-") && **ttl != *b"0") {
                Some(last) => expires = Some(last),
                None => return Err(refused("ERR invalid expire time in 'set' command")),
            }
        }
        let old = if get { self.string()?.cloned() } else { None };
        let existing = self.keyspace.keys.get(self.key());
        if nx && existing.is_some() {
            return Ok(Reply::Nil);
        }
        if keep {
            expires = existing.and_then(|entry| entry.expires);
        }
        let entry = Entry { data: Data::Text(self.args[2].clone()), expires };
        self.keyspace.keys.insert(self.key().clone(), entry);
        Ok(match old {
            Some(old) => Reply::Text(old),
            None if get => Reply::Nil,
            None => Reply::Status("OK"),
        })
    }

    fn incr(&mut self) -> Outcome {
        let old = self.string()?.map_or(Ok(0), |text| integer(text))?;
        let Some(new) = old.checked_add(1) else {
            return Err(refused("ERR increment or decrement would overflow"));
        };
        let expires = self.keyspace.keys.get(self.key()).and_then(|entry| entry.expires);
        let data = Data::Text(new.to_string().into_bytes().into());
        self.keyspace.keys.insert(self.key().clone(), Entry { data, expires });
        Ok(Reply::Int(new))
    }

    /// Counts the command's keys for which `of` returns true.
    fn count_keys(&mut self, of: impl Fn(&mut Keyspace, &Bytes) -> bool) -> Reply {
        let count = self.args[1..].iter().filter(|key| of(self.keyspace, key)).count();
        count_reply(count)
    }

    fn del(&mut self) -> Reply {
        self.count_keys(|keyspace, key| keyspace.keys.remove(key).is_some())
    }

    fn exists(&mut self) -> Reply {
        self.count_keys(|keyspace, key| keyspace.keys.contains_key(key))
    }

    fn pttl(&mut self) -> Reply {
        let now = self.keyspace.now_ms();
        let entry = self.keyspace.keys.get(self.key());
        Reply::Int(entry.map_or(-2, |entry| entry.expires.map_or(-1, |last| last - now)))
    }

    fn pexpire(&mut self) -> Outcome {
        if self.args.len() > 3 {
            return Err(self.unsupported());
        }
        let ttl = integer(&self.args[2])?;
        let Some(last) = self.keyspace.now_ms().checked_add(ttl) else {
            return Err(refused("ERR invalid expire time in 'pexpire' command"));
        };
        match self.keyspace.keys.get_mut(self.key()) {
            None => return Ok(Reply::Int(0)),
            Some(_) if ttl <= 0 => self.delete(),
            Some(entry) => entry.expires = Some(last),
        }
        Ok(Reply::Int(1))
    }

    /// Supports only `SCAN 0 MATCH pattern COUNT count`. It returns all keys at once, as a server may.
    fn scan(&mut self) -> Outcome {
        let [_, cursor, _, pattern, _, count] = self.args else { return Err(self.unsupported()) };
        let has_options = self.word(2) == b"MATCH" && self.word(4) == b"COUNT";
        if **cursor != *b"0" || !has_options || pattern.iter().any(|byte| b"?[".contains(byte)) {
            return Err(self.unsupported());
        }
        if integer(count)? < 1 {
            return Err(syntax_error());
        }
        let keys = self.keyspace.keys.keys().filter(|key| matches_pattern(pattern, key));
        let keys = Reply::Array(keys.cloned().map(Reply::Text).collect());
        Ok(Reply::Array(vec![Reply::text(b"0"), keys]))
    }

    fn time(&mut self) -> Reply {
        let now = self.keyspace.now_us();
        let part = |number: i64| Reply::text(number.to_string().as_bytes());
        Reply::Array(vec![part(now.div_euclid(1_000_000)), part(now.rem_euclid(1_000_000))])
    }

    fn hget(&mut self) -> Outcome {
        let value = self.hash()?.and_then(|hash| hash.get(&self.args[2]));
        Ok(value.map_or(Reply::Nil, |value| Reply::Text(value.clone())))
    }

    fn hmget(&mut self) -> Outcome {
        let hash = self.hash()?;
        let values = self.args[2..].iter().map(|field| {
            let value = hash.and_then(|hash| hash.get(field));
            value.map_or(Reply::Nil, |value| Reply::Text(value.clone()))
        });
        Ok(Reply::Array(values.collect()))
    }

    fn hlen(&mut self) -> Outcome {
        Ok(count_reply(self.hash()?.map_or(0, BTreeMap::len)))
    }

    fn hset(&mut self) -> Outcome {
        if !self.args.len().is_multiple_of(2) {
            return Err(refused("ERR wrong number of arguments for 'hset' command"));
        }
        let args = self.args;
        let hash = self.hash_or_insert()?;
        let mut added = 0;
        for pair in args[2..].as_chunks::<2>().0 {
            added += usize::from(hash.insert(pair[0].clone(), pair[1].clone()).is_none());
        }
        Ok(count_reply(added))
    }

    fn hdel(&mut self) -> Outcome {
        if self.hash()?.is_none() {
            return Ok(Reply::Int(0));
        }
        let args = self.args;
        let hash = self.hash_or_insert()?;
        let removed = args[2..].iter().filter(|&field| hash.remove(field).is_some()).count();
        if hash.is_empty() {
            self.delete();
        }
        Ok(count_reply(removed))
    }

    fn zadd(&mut self) -> Outcome {
        let nx = match &self.word(2)[..] {
            b"NX" => true,
            b"XX" | b"GT" | b"LT" | b"CH" | b"INCR" => return Err(self.unsupported()),
            _ => false,
        };
        let pairs = &self.args[if nx { 3 } else { 2 }..];
        if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
            return Err(syntax_error());
        }
        let mut scores = Vec::with_capacity(pairs.len() / 2);
        for pair in pairs.as_chunks::<2>().0 {
            // A real server rounds scores beyond 2^53.
            match integer(&pair[0]) {
                Ok(score) if score.unsigned_abs() <= 1 << 53 => scores.push((score, &pair[1])),
                _ => return Err(self.unsupported()),
            }
        }
        self.zset()?;
        let zset = self.zset_or_insert()?;
        let mut added = 0;
        for (score, member) in scores {
            match zset.iter().position(|(_, other)| other == member) {
                Some(_) if nx => continue,
                Some(at) => drop(zset.remove(at)),
                None => added += 1,
            }
            let entry = (score, member.clone());
            let at = zset.partition_point(|other| *other < entry);
            zset.insert(at, entry);
        }
        Ok(count_reply(added))
    }

    fn zrem(&mut self) -> Outcome {
        if self.zset()?.is_none() {
            return Ok(Reply::Int(0));
        }
        let args = self.args;
        let zset = self.zset_or_insert()?;
        let before = zset.len();
        for member in &args[2..] {
            zset.retain(|(_, other)| other != member);
        }
        let removed = before - zset.len();
        if zset.is_empty() {
            self.delete();
        }
        Ok(count_reply(removed))
    }

    fn zrange(&mut self) -> Outcome {
        if self.args.len() > 5 || self.args.len() == 5 && self.word(4) == b"BYSCORE" {
            return self.zrange_by_score();
        }
        let scored = match self.args.len() {
            4 => false,
            5 if self.word(4) == b"WITHSCORES" => true,
            _ => return Err(self.unsupported()),
        };
        let (from, until) = (integer(&self.args[2])?, integer(&self.args[3])?);
        let zset = self.zset()?.map_or(&[][..], |zset| zset);
        let mut reply = Vec::new();
        for (score, member) in &zset[range(from, until, zset.len())] {
            reply.push(Reply::Text(member.clone()));
            if scored {
                reply.push(Reply::text(score.to_string().as_bytes()));
            }
        }
        Ok(Reply::Array(reply))
    }

    /// Supports only `ZRANGE key from until BYSCORE [LIMIT 0 count [WITHSCORES]]`.
    fn zrange_by_score(&mut self) -> Outcome {
        let words: Vec<_> = (4..self.args.len()).map(|at| self.word(at)).collect();
        let words: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
        let limit = |count| integer(count).map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let (count, scored) = match words[..] {
            [b"BYSCORE"] => (usize::MAX, false),
            [b"BYSCORE", b"LIMIT", b"0", count] => (limit(count)?, false),
            [b"BYSCORE", b"LIMIT", b"0", count, b"WITHSCORES"] => (limit(count)?, true),
            _ => return Err(self.unsupported()),
        };
        let bound = |at: usize| match &self.word(at)[..] {
            b"-INF" => Ok(i64::MIN),
            b"+INF" => Ok(i64::MAX),
            number => integer(number),
        };
        let range = bound(2)?..=bound(3)?;
        let zset = self.zset()?.map_or(&[][..], |zset| zset);
        let mut reply = Vec::new();
        for (score, member) in zset.iter().filter(|(score, _)| range.contains(score)).take(count) {
            reply.push(Reply::Text(member.clone()));
            if scored {
                reply.push(Reply::text(score.to_string().as_bytes()));
            }
        }
        Ok(Reply::Array(reply))
    }

    fn zrank(&mut self) -> Outcome {
        if self.args.len() > 3 {
            return Err(self.unsupported());
        }
        let at = |zset: &Zset| zset.iter().position(|(_, member)| *member == self.args[2]);
        Ok(self.zset()?.and_then(at).map_or(Reply::Nil, count_reply))
    }

    fn zscore(&mut self) -> Outcome {
        let found = |zset: &&Zset| zset.iter().find(|(_, member)| *member == self.args[2]).cloned();
        let score = self.zset()?.as_ref().and_then(found);
        Ok(score.map_or(Reply::Nil, |(score, _)| Reply::text(score.to_string().as_bytes())))
    }

    fn zcard(&mut self) -> Outcome {
        Ok(count_reply(self.zset()?.map_or(0, Vec::len)))
    }

    fn publish(&mut self, shard: bool) -> Reply {
        let channel = Channel { shard, name: self.args[1].clone() };
        let to = self.keyspace.listeners(&channel);
        let receivers = to.len();
        self.published.push(Published { channel, payload: self.args[2].clone(), to });
        count_reply(receivers)
    }

    fn pubsub(&mut self) -> Outcome {
        let shard = match &self.word(1)[..] {
            b"NUMSUB" => false,
            b"SHARDNUMSUB" => true,
            _ => return Err(self.unsupported()),
        };
        let mut reply = Vec::new();
        for name in &self.args[2..] {
            let channel = Channel { shard, name: name.clone() };
            reply.push(Reply::Text(name.clone()));
            reply.push(count_reply(self.keyspace.subscribers(&channel)));
        }
        Ok(Reply::Array(reply))
    }

    fn flushall(&mut self) -> Outcome {
        if self.args.len() > 1 {
            return Err(self.unsupported());
        }
        self.keyspace.flush();
        Ok(Reply::Status("OK"))
    }
}

fn count_reply(count: usize) -> Reply {
    Reply::Int(i64::try_from(count).unwrap_or(i64::MAX))
}
