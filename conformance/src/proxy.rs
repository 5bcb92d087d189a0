//! A TCP proxy that injects faults: it holds back a request or its reply, cuts the connection
//! between the two, drops messages, or adds delays.
//!
//! A rule applies to the next chunk of a request stream that contains a text, such as a lock's
//! name. Commands are small and written in one call, so a command never spans two chunks.
#![expect(
    clippy::panic,
    reason = "a scenario without its proxy has nothing better to do than to fail"
)]

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use fencelock_testserver::report::{HANG_LIMIT, seed};

use crate::support::lock_mutex;

/// A running proxy. Its threads end with its connections.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    server: Arc<AtomicU16>,
    rules: Arc<Mutex<Vec<Rule>>>,
    conditions: Arc<Conditions>,
}

/// The network faults that apply to all connections.
#[derive(Debug, Default)]
struct Conditions {
    /// Whether the server's pub/sub messages about grants are dropped.
    drops_messages: AtomicBool,
    /// The maximum random delay of a request, in ms. Each connection is delayed independently.
    request_delay: AtomicU64,
    /// The maximum random delay of a reply, in ms.
    reply_delay: AtomicU64,
    /// How many more replies are dropped by cutting their connections.
    pending_cuts: AtomicU64,
    /// Incremented when a black hole starts or ends, so it is odd while traffic is dropped.
    black_hole_epoch: Mutex<u64>,
    black_hole_ended: Condvar,
    counters: FaultCounters,
    open: Mutex<Vec<TcpStream>>,
    /// A fixed latency added to each chunk in either direction, in ms.
    latency: AtomicU64,
    /// How many connections have been accepted. It is also the next connection's id.
    connection_count: AtomicU64,
    /// Connections with an id below this silently drop all traffic.
    black_holed_below: AtomicU64,
    /// The requests that those connections have dropped.
    black_holed_requests: Mutex<Vec<u8>>,
}

/// How many chunks each fault has affected, so that tests can check that it took effect.
#[derive(Debug, Default)]
struct FaultCounters {
    delayed: AtomicU64,
    cut: AtomicU64,
    dropped: AtomicU64,
    messages_dropped: AtomicU64,
}

impl Conditions {
    /// Blocks during a black hole. Returns whether there was one, in which case the chunk is lost.
    fn wait_out_black_hole(&self) -> bool {
        let black_hole_epoch = lock_mutex(&self.black_hole_epoch);
        let dropped = !black_hole_epoch.is_multiple_of(2);
        if dropped {
            self.counters.dropped.fetch_add(1, Ordering::Relaxed);
        }
        let is_active = |epoch: &mut u64| !epoch.is_multiple_of(2);
        drop(self.black_hole_ended.wait_while(black_hole_epoch, is_active));
        dropped
    }

    /// Sleeps for a pseudo-random time of up to `longest` ms.
    fn random_delay(&self, longest: &AtomicU64) {
        let longest = longest.load(Ordering::Relaxed);
        if longest > 0 {
            let mut hasher = DefaultHasher::new();
            (seed(), self.counters.delayed.fetch_add(1, Ordering::Relaxed)).hash(&mut hasher);
            thread::sleep(Duration::from_millis(hasher.finish() % (longest + 1)));
        }
    }

    /// Sleeps for the fixed latency.
    fn apply_latency(&self) {
        thread::sleep(Duration::from_millis(self.latency.load(Ordering::Relaxed)));
    }

    /// Whether this connection silently drops all traffic.
    fn is_black_holed(&self, connection_id: u64) -> bool {
        connection_id < self.black_holed_below.load(Ordering::Relaxed)
    }

    /// Consumes one pending cut, and returns whether there was one.
    fn take_cut(&self) -> bool {
        let less = |pending_cuts: u64| pending_cuts.checked_sub(1);
        let took = self.pending_cuts.try_update(Ordering::Relaxed, Ordering::Relaxed, less).is_ok();
        if took {
            self.counters.cut.fetch_add(1, Ordering::Relaxed);
        }
        took
    }
}

/// A fault that is triggered by a request containing a text.
#[derive(Clone, Debug)]
pub struct Rule {
    text: Vec<u8>,
    action: Action,
    progress: Arc<(Mutex<Progress>, Condvar)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Hold,
    HoldReply,
    HoldReplies,
    CutReply,
    RepeatReply,
    StrayReply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Armed,
    Caught,
    Done,
}

impl Rule {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        lock_mutex(&self.progress.0)
    }

    fn set(&self, progress: Progress) {
        *self.progress() = progress;
        self.progress.1.notify_all();
    }

    /// Blocks the connection until the scenario releases the rule, unless it has already done so.
    fn hold(&self) {
        let mut progress = self.progress();
        if *progress == Progress::Armed {
            *progress = Progress::Caught;
            self.progress.1.notify_all();
        }
        drop(self.progress.1.wait_while(progress, |now| *now != Progress::Done));
    }

    fn wait(&self, until: Progress) {
        let reached = |now: &mut Progress| *now != until && *now != Progress::Done;
        let waited = self.progress.1.wait_timeout_while(self.progress(), HANG_LIMIT, reached);
        let now = *waited.unwrap_or_else(PoisonError::into_inner).0;
        assert!(
            now == until || now == Progress::Done,
            "the proxy saw no {:?}",
            String::from_utf8_lossy(&self.text)
        );
    }

    /// Waits until the proxy is holding back the request or reply.
    pub fn await_caught(&self) {
        self.wait(Progress::Caught);
    }

    /// Waits until the fault has been injected.
    pub fn await_done(&self) {
        self.wait(Progress::Done);
    }

    /// Forwards the request or reply that is held back.
    pub fn forward(&self) {
        self.set(Progress::Done);
    }
}

impl Proxy {
    /// Starts a proxy in front of a server on 127.0.0.1.
    pub fn start(server: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let listener = listener.unwrap_or_else(|error| panic!("no proxy: {error}"));
        let port = listener.local_addr().map_or(0, |address| address.port());
        let rules = Arc::<Mutex<Vec<Rule>>>::default();
        let conditions = Arc::<Conditions>::default();
        let server = Arc::new(AtomicU16::new(server));
        let shared = (rules.clone(), conditions.clone(), server.clone());
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let server = shared.2.load(Ordering::Relaxed);
                serve(client, server, &shared.0, &shared.1);
            }
        });
        Self { port, server, rules, conditions }
    }

    /// Returns the proxy's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns a Redis URL that points to the proxy.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}/0", self.port)
    }

    /// Holds back the next request that contains this text, and what comes behind it on its
    /// connection. Other connections are not held up.
    pub fn hold(&self, text: &str) -> Rule {
        self.arm(text, Action::Hold)
    }

    /// Lets the next request that contains this text reach the server, and holds the reply back.
    pub fn hold_reply(&self, text: &str) -> Rule {
        self.arm(text, Action::HoldReply)
    }

    /// As [`hold_reply`](Self::hold_reply), for every such request until the rule is forwarded. So a
    /// retry on another connection gets no reply either.
    pub fn hold_replies(&self, text: &str) -> Rule {
        self.arm(text, Action::HoldReplies)
    }

    /// Lets the next request that contains this text reach the server, and cuts the connection
    /// in place of the reply.
    pub fn cut_reply(&self, text: &str) -> Rule {
        self.arm(text, Action::CutReply)
    }

    /// Sends new connections to another server. Open connections are not affected.
    pub fn redirect_to(&self, server: u16) {
        self.server.store(server, Ordering::Relaxed);
    }

    /// Silently drops all traffic on the open connections, like a NAT that lost its table. New ones
    /// work.
    pub fn black_hole_open_connections(&self) {
        let connection_count = self.conditions.connection_count.load(Ordering::Relaxed);
        self.conditions.black_holed_below.store(connection_count, Ordering::Relaxed);
    }

    /// Whether [`black_hole_open_connections`](Self::black_hole_open_connections) has dropped a
    /// request that contains this text.
    pub fn has_black_holed(&self, text: &str) -> bool {
        find(&lock_mutex(&self.conditions.black_holed_requests), text.as_bytes()).is_some()
    }

    /// Adds a latency of `ms` in each direction.
    pub fn set_latency(&self, ms: u64) {
        self.conditions.latency.store(ms, Ordering::Relaxed);
    }

    /// Drops every message about a grant from now on.
    pub fn drop_messages(&self) {
        self.conditions.drops_messages.store(true, Ordering::Relaxed);
    }

    /// Stops dropping messages, and returns the total number of chunks that lost one.
    pub fn pass_messages(&self) -> u64 {
        self.conditions.drops_messages.store(false, Ordering::Relaxed);
        self.conditions.counters.messages_dropped.load(Ordering::Relaxed)
    }

    /// Delays each request by up to `ms`, so that requests on different connections overtake each
    /// other.
    pub fn delay_requests(&self, ms: u64) {
        self.conditions.request_delay.store(ms, Ordering::Relaxed);
    }

    /// Delays each reply and each pub/sub message by up to `ms`.
    pub fn delay_replies(&self, ms: u64) {
        self.conditions.reply_delay.store(ms, Ordering::Relaxed);
    }

    /// Returns the total number of chunks that were delayed.
    pub fn delayed_chunks(&self) -> u64 {
        self.conditions.counters.delayed.load(Ordering::Relaxed)
    }

    /// Drops the next `count` replies by cutting their connections. Returns how many cuts of the
    /// previous call were still pending.
    pub fn cut_replies(&self, count: u64) -> u64 {
        self.conditions.pending_cuts.swap(count, Ordering::Relaxed)
    }

    /// Returns the total number of replies that [`cut_replies`](Self::cut_replies) has dropped.
    pub fn replies_cut(&self) -> u64 {
        self.conditions.counters.cut.load(Ordering::Relaxed)
    }

    /// Starts a black hole: all traffic is silently dropped, while new connections seem to succeed.
    pub fn start_black_hole(&self) {
        let mut black_hole_epoch = lock_mutex(&self.conditions.black_hole_epoch);
        *black_hole_epoch += u64::from(black_hole_epoch.is_multiple_of(2));
    }

    /// Ends the black hole, and resets the open connections, as a restarted router would. Returns
    /// the total number of chunks that black holes have dropped.
    pub fn end_black_hole(&self) -> u64 {
        let mut black_hole_epoch = lock_mutex(&self.conditions.black_hole_epoch);
        *black_hole_epoch += u64::from(!black_hole_epoch.is_multiple_of(2));
        drop(black_hole_epoch);
        self.cut_all();
        self.conditions.black_hole_ended.notify_all();
        self.dropped_chunks()
    }

    /// Returns the total number of chunks that black holes have dropped.
    pub fn dropped_chunks(&self) -> u64 {
        self.conditions.counters.dropped.load(Ordering::Relaxed)
    }

    /// Cuts every connection, and returns how many there were.
    pub fn cut_all(&self) -> usize {
        let streams = std::mem::take(&mut *lock_mutex(&self.conditions.open));
        let cut = |stream: &TcpStream| stream.shutdown(Shutdown::Both).is_ok();
        streams.iter().filter(|stream| cut(stream)).count() / 2
    }

    /// Duplicates the reply to the next request that contains this text.
    pub fn repeat_reply(&self, text: &str) -> Rule {
        self.arm(text, Action::RepeatReply)
    }

    /// Inserts a stray `+OK` before the reply to the next request that contains this text.
    pub fn insert_stray_reply(&self, text: &str) -> Rule {
        self.arm(text, Action::StrayReply)
    }

    fn arm(&self, text: &str, action: Action) -> Rule {
        let rule = Rule {
            text: text.as_bytes().to_vec(),
            action,
            progress: Arc::new((Mutex::new(Progress::Armed), Condvar::new())),
        };
        lock_mutex(&self.rules).push(rule.clone());
        rule
    }
}

/// Returns the first rule that matches this chunk, and removes it if it applies only once.
fn take_rule(rules: &Mutex<Vec<Rule>>, chunk: &[u8]) -> Option<Rule> {
    let mut rules = lock_mutex(rules);
    rules.retain(|rule| rule.action != Action::HoldReplies || *rule.progress() != Progress::Done);
    let is_match = |rule: &Rule| chunk.windows(rule.text.len()).any(|part| part == rule.text);
    let index = rules.iter().position(is_match)?;
    let repeats = rules[index].action == Action::HoldReplies;
    Some(if repeats { rules[index].clone() } else { rules.remove(index) })
}

/// Removes the messages about grants from a chunk. They are small and written in one call, so none
/// spans two chunks.
fn without_messages(chunk: &[u8]) -> Vec<u8> {
    let mut left = chunk.to_vec();
    for start in [&b">3\r\n$7\r\nmessage\r\n"[..], b"*3\r\n$7\r\nmessage\r\n"] {
        let mut from = 0;
        while let Some(at) = find(&left[from..], start).map(|at| at + from) {
            let Some(end) = end_of_message(&left, at + start.len()) else { break };
            if find(&left[at..end], b"\r\nG fl1-").is_some() {
                left.drain(at..end);
                from = at;
            } else {
                from = end;
            }
        }
    }
    left
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// Returns the end of a message, skipping its channel and payload (`$LENGTH\r\nTEXT\r\n` each).
fn end_of_message(text: &[u8], mut at: usize) -> Option<usize> {
    for _ in 0..2 {
        let line = find(text.get(at..)?, b"\r\n")? + at;
        let length: usize = std::str::from_utf8(text.get(at + 1..line)?).ok()?.parse().ok()?;
        at = line + 2 + length + 2;
    }
    (at <= text.len()).then_some(at)
}

fn serve(
    client: TcpStream,
    server: u16,
    rules: &Arc<Mutex<Vec<Rule>>>,
    conditions: &Arc<Conditions>,
) {
    let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, server)) else {
        // The server is down, so the client sees its connection closed.
        return;
    };
    for stream in [&client, &server] {
        let _ = stream.set_nodelay(true);
    }
    let clones = [client.try_clone(), server.try_clone()];
    {
        let mut known = lock_mutex(&conditions.open);
        // Forget closed streams, which have no peer address.
        known.retain(|stream| stream.peer_addr().is_ok());
        known.extend(clones.into_iter().map_while(Result::ok));
    }
    let (Ok(to_server), Ok(to_client)) = (server.try_clone(), client.try_clone()) else {
        return;
    };
    // The rule to apply to the reply to the last forwarded request.
    let reply_rule = Arc::<Mutex<Option<Rule>>>::default();
    let (next_reply_rule, rules) = (reply_rule.clone(), rules.clone());
    let (request_conditions, reply_conditions) = (conditions.clone(), conditions.clone());
    let connection_id = conditions.connection_count.fetch_add(1, Ordering::Relaxed);
    thread::spawn(move || {
        pump(client, &to_server, |chunk| {
            request_conditions.apply_latency();
            request_conditions.random_delay(&request_conditions.request_delay);
            if request_conditions.is_black_holed(connection_id) {
                lock_mutex(&request_conditions.black_holed_requests).extend(chunk);
                return Some(Vec::new());
            }
            match take_rule(&rules, chunk) {
                Some(rule) if rule.action == Action::Hold => rule.hold(),
                Some(rule) => *lock_mutex(&next_reply_rule) = Some(rule),
                None => {}
            }
            (!request_conditions.wait_out_black_hole()).then(|| chunk.to_vec())
        });
    });
    thread::spawn(move || {
        pump(server, &to_client, |chunk| {
            reply_conditions.apply_latency();
            reply_conditions.random_delay(&reply_conditions.reply_delay);
            if reply_conditions.is_black_holed(connection_id) {
                return Some(Vec::new());
            }
            let drops_messages = reply_conditions.drops_messages.load(Ordering::Relaxed);
            let mut kept = chunk.to_vec();
            if drops_messages {
                kept = without_messages(chunk);
                let dropped = u64::from(kept.len() < chunk.len());
                reply_conditions.counters.messages_dropped.fetch_add(dropped, Ordering::Relaxed);
            }
            if reply_conditions.wait_out_black_hole() || reply_conditions.take_cut() {
                return None;
            }
            let chunk = kept;
            let Some(rule) = lock_mutex(&reply_rule).take() else { return Some(chunk) };
            match rule.action {
                Action::Hold | Action::HoldReply | Action::HoldReplies => rule.hold(),
                _ => rule.set(Progress::Done),
            }
            match rule.action {
                Action::Hold | Action::HoldReply | Action::HoldReplies => Some(chunk),
                Action::CutReply => None,
                Action::RepeatReply => Some(chunk.repeat(2)),
                Action::StrayReply => Some([b"+OK\r\n", &chunk[..]].concat()),
            }
        });
    });
}

/// Passes each chunk through `forward`. Closes both sides at the end of input, or on `None`.
fn pump(
    mut from: TcpStream,
    mut to: &TcpStream,
    mut forward: impl FnMut(&[u8]) -> Option<Vec<u8>>,
) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let Some(chunk) = forward(&buffer[..count]) else { break };
        // If `to` was reset, its own pump closes both sides, after any request that it holds back.
        let _ = to.write_all(&chunk);
    }
    for stream in [&from, to] {
        let _ = stream.shutdown(Shutdown::Both);
    }
}
