//! A fake API server of Kubernetes. Each connection reaches one of two servers, whose clocks may
//! differ, and which share one [`Store`].

mod faults;
mod holders;
mod store;

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Map, Value, json};

use self::store::status;
pub use self::store::{Request, Store};
use crate::deployment::{Deployment, Handover, LockState, Profile};
use crate::disturbance::Disturbance;
use crate::io::{Io, START};
use crate::ms;
use crate::network::{NodeId, SocketId};
use crate::plan::{Fault, Feature};
use crate::rng::Rng;
use crate::timers::{JOB, MARKER};

const HOST: &str = "kubernetes";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/sim/leases";

/// The API servers of a cluster.
#[derive(Debug)]
pub struct Kubernetes {
    store: Store,
    locks: holders::Locks,
    connections: BTreeMap<SocketId, Connection>,
    /// How far the second server's clock is ahead of the first one's.
    skew: Duration,
    /// The time since 1970 at the start of the run, by the first server's clock as it is now set.
    epoch: Duration,
    ttls: &'static [u64],
    troubles: faults::Troubles,
    /// The work that is due later, in the order in which it was planned.
    timers: Vec<(Duration, Timer)>,
}

#[derive(Debug, Default)]
struct Connection {
    input: Vec<u8>,
    skew: Duration,
    /// The Lease that the connection watches.
    watched: Option<String>,
}

#[derive(Debug)]
enum Timer {
    /// A watch gets an event.
    Event(SocketId, Value),
    /// etcd carries out a write that the server has given up.
    Write(Request),
}

impl Kubernetes {
    /// Creates a cluster, and chooses its settings.
    pub fn new(rng: &mut Rng) -> Self {
        Self {
            store: Store::default(),
            locks: holders::Locks::default(),
            connections: BTreeMap::new(),
            skew: ms(rng.pick(&[0, 0, 300, 9_000])),
            epoch: START + rng.millis(0..1_000),
            ttls: rng.pick(&[&[1_500, 3_000, 10_000][..], &[10_000, 30_000], &[4_000]]),
            troubles: faults::Troubles::default(),
            timers: Vec::new(),
        }
    }

    fn time(&self, io: &Io, socket: SocketId) -> Duration {
        self.epoch + io.now + self.connections.get(&socket).map_or(Duration::ZERO, |of| of.skew)
    }

    fn head(&self, io: &Io, socket: SocketId, code: u16) -> String {
        let date = httpdate::fmt_http_date(UNIX_EPOCH + self.time(io, socket));
        let pause = if code == 429 { "Retry-After: 1\r\n" } else { "" };
        format!("HTTP/1.1 {code} Status\r\nDate: {date}\r\n{pause}")
    }

    fn serve(&mut self, io: &mut Io, socket: SocketId, path: &str, request: &Request) {
        let (code, body) = if let Some(code) = self.refusal(io, path, request) {
            status(code)
        } else if path == "/version" {
            (200, json!({"gitVersion": "v1.34.0-fake"}))
        } else if request.parameter("watch").is_some() {
            return self.watch(io, socket, request);
        } else {
            let time = self.time(io, socket);
            let before = self.store.leases.get(&request.name).cloned();
            let (code, after) = self.store.serve(request, time);
            let skew = self.connections.get(&socket).map_or(Duration::ZERO, |of| of.skew);
            if before.is_some_and(|before| may_reorder(&before, &after, skew)) {
                let lock = Some(request.name.clone());
                io.disturb(Disturbance { lock, ..Disturbance::outage(io.now, Duration::ZERO) });
            }
            (code, after)
        };
        io.note_on(socket, || {
            let (Request { method, name, .. }, meta) = (request, &body["metadata"]);
            format!("{method} {name} → {code} {} {}", body["spec"], meta["annotations"])
        });
        let (head, body) = (self.head(io, socket, code), body.to_string());
        io.send(socket, format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).into());
        self.publish(io);
    }

    fn watch(&mut self, io: &mut Io, socket: SocketId, request: &Request) {
        let selector = request.parameter("fieldSelector").unwrap_or_default();
        let name = selector.trim_start_matches("metadata.name%3D");
        io.note_on(socket, || format!("watches {name}"));
        io.send(socket, (self.head(io, socket, 200) + "Transfer-Encoding: chunked\r\n\r\n").into());
        if let Some(lease) = self.store.leases.get(name) {
            let event = json!({"type": "ADDED", "object": lease});
            self.timers.push((self.troubles.next_event(io), Timer::Event(socket, event)));
        }
        self.connections.entry(socket).or_default().watched = Some(name.to_owned());
    }

    /// Offers the store's changes to the watches.
    fn publish(&mut self, io: &Io) {
        for (kind, lease) in std::mem::take(&mut self.store.events) {
            self.locks.update(kind, &lease, io.now);
            let name = lease["metadata"]["name"].as_str();
            for (&socket, _) in
                self.connections.iter().filter(|(_, of)| of.watched.as_deref() == name)
            {
                let event = json!({"type": kind, "object": lease});
                self.timers.push((self.troubles.next_event(io), Timer::Event(socket, event)));
            }
        }
    }
}

/// Whether a change falls under one of the documented limits of the waiters' order. `skew` is how
/// far the clock of the server that made the change is ahead.
fn may_reorder(before: &Value, after: &Value, skew: Duration) -> bool {
    let was_held = before["spec"]["holderIdentity"].as_str().is_some_and(|id| !id.is_empty());
    match passed_waiters(before, after) {
        0 => false,
        // The clients of a server whose clock is ahead see a dead holder's lease end sooner.
        1 => was_held && skew >= Duration::from_secs(1),
        // Behind a dead waiter, the takeovers of the others are only 50 ms apart.
        _ => true,
    }
}

/// How many other waiters a grant has removed from a Lease's queue; 0 for any other change.
fn passed_waiters(before: &Value, after: &Value) -> usize {
    let holder = after["spec"]["holderIdentity"].as_str().unwrap_or_default();
    if holder.is_empty() || before["spec"]["holderIdentity"] == holder {
        return 0;
    }
    let keys = before["metadata"]["annotations"].as_object().into_iter().flat_map(Map::keys);
    keys.filter(|key| after["metadata"]["annotations"][key].is_null())
        .filter(|key| key.strip_prefix("waiter.fencelock/").is_some_and(|id| !holder.contains(id)))
        .count()
}

fn chunk(event: &Value) -> Vec<u8> {
    let line = format!("{event}\n");
    format!("{:x}\r\n{line}\r\n", line.len()).into()
}

/// Takes a whole request from the input, and returns it with its path.
fn take_request(input: &mut Vec<u8>) -> Option<(String, Request)> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Request::new(&mut headers);
    let start = match head.parse(input) {
        Ok(httparse::Status::Complete(start)) => start,
        Ok(httparse::Status::Partial) => return None,
        Err(error) => panic!("a client has sent invalid HTTP: {error}"),
    };
    let length = head.headers.iter().find(|header| header.name == "Content-Length");
    let length = length.and_then(|header| str::from_utf8(header.value).ok()?.parse().ok());
    let end = start + length.unwrap_or(0);
    let body = serde_json::from_slice(input.get(start..end)?).unwrap_or_default();
    let (path, query) = head.path?.split_once('?').unwrap_or((head.path?, ""));
    let name = path.trim_start_matches(LEASES).trim_start_matches('/').to_owned();
    let request = Request { method: head.method?.to_owned(), name, query: query.to_owned(), body };
    let path = path.to_owned();
    input.drain(..end);
    Some((path, request))
}

impl Deployment for Kubernetes {
    fn url(&self) -> String {
        format!("kubernetes+http://{HOST}/sim")
    }

    fn profile(&self) -> Profile {
        use Feature::{ChosenToken, FixedExpiry, Linger, Readers, Slots};
        Profile {
            nodes: 1,
            faults: faults::NAMES,
            unsupported: &[Readers, Slots, FixedExpiry, ChosenToken, Linger],
            ttls: self.ttls,
            // A renewal begins with two thirds of the TTL left.
            tolerated_outage: |ttl| ttl / 2,
            recovery: ms(8_000),
            waits_for_replicas: false,
            notices_silence_late: true,
            keeps_silent_connections: false,
            handover: Handover::Watch,
        }
    }

    fn resolve(&self, host: &str, _port: u16) -> Option<NodeId> {
        (host == HOST).then_some(0)
    }

    fn lock_state(&self, lock: &str, _now: Duration) -> Option<LockState> {
        Some(self.locks.state(lock))
    }

    fn clock_error(&self) -> Duration {
        // `Date` has whole seconds, and the first fence of a Lease is up to a second ahead.
        ms(2_000) + self.skew
    }

    fn entry_id(&self, token: &str) -> String {
        holders::id_of(token)
    }

    fn accept(&mut self, io: &mut Io, _node: NodeId, socket: SocketId) -> bool {
        let is_up = io.now >= self.troubles.down_until;
        if is_up {
            let skew = io.rng.pick(&[Duration::ZERO, self.skew]);
            self.connections.insert(socket, Connection { skew, ..Connection::default() });
        }
        is_up
    }

    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]) {
        let Some(connection) = self.connections.get_mut(&socket) else { return };
        connection.input.extend_from_slice(bytes);
        if let Some((path, request)) = take_request(&mut connection.input) {
            assert!(connection.input.is_empty(), "a client has pipelined its requests");
            self.serve(io, socket, &path, &request);
        }
    }

    fn hang_up(&mut self, _io: &mut Io, socket: SocketId) {
        self.connections.remove(&socket);
    }

    fn next_timeout(&self) -> Duration {
        self.timers.iter().map(|(at, _)| *at).min().unwrap_or(Duration::MAX)
    }

    fn handle_timeout(&mut self, io: &mut Io) {
        let now = io.now;
        for (_, timer) in self.timers.extract_if(.., |(at, _)| *at <= now).collect::<Vec<_>>() {
            match timer {
                Timer::Event(socket, event) if self.connections.contains_key(&socket) => {
                    io.send(socket, chunk(&event));
                }
                Timer::Event(..) => {}
                Timer::Write(request) => {
                    let (code, _) = self.store.serve(&request, self.epoch + now);
                    io.note(|| format!("servers: a late write of {} → {code}", request.name));
                    self.publish(io);
                }
            }
        }
    }

    fn inject(&mut self, io: &mut Io, fault: &Fault) {
        self.begin(io, fault);
    }

    /// The entries of a killed client stay until the lock's next grant, so only watches count.
    fn leftovers(&mut self, _io: &mut Io) -> Vec<String> {
        let watched = self.connections.values().filter_map(|of| of.watched.as_ref());
        // Other Leases stay until they are tidied, but a job must not leave one for each run.
        let of_job = self.locks.names().filter(|name| name.starts_with(JOB));
        let further = of_job.filter(|name| ![JOB, MARKER].contains(name)).map(str::to_owned);
        watched.map(|name| format!("a watch of {name}")).chain(further).collect()
    }
}
