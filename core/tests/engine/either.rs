//! One interface to both Redis clients, so that a test runs on the native one and on `portable`.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fencelock::completion::Operation;
use fencelock::portable::{self, Address, Event, HostFunctions, LockSettings, Moment};
use fencelock::{ClientOptions, EventLoop, Inspection, Result, TokenAction, blocking};

/// Declares a module with two tests, which call the function of that name with each [`Kind`].
macro_rules! on_both_clients {
    ($test:ident $(, $attribute:meta)?) => {
        mod $test {
            #[test]
            $(#[$attribute])?
            fn native() {
                super::$test(crate::either::Kind::Native);
            }

            #[test]
            $(#[$attribute])?
            fn portable() {
                super::$test(crate::either::Kind::Portable);
            }
        }
    };
}
pub(crate) use on_both_clients;

use crate::common::HANG_LIMIT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Native,
    Portable,
}

#[derive(Clone)]
pub(crate) enum Client {
    Native(blocking::Client),
    Portable(Arc<Mutex<Host>>),
}

pub(crate) enum Lease {
    Native(blocking::Lease),
    Portable(Arc<Mutex<Host>>, u32),
}

impl Kind {
    /// Creates a client that connects at its first use.
    pub(crate) fn lazy(self, url: &str, options: ClientOptions) -> Result<Client> {
        match self {
            Self::Native => blocking::Client::lazy(url, options).map(Client::Native),
            Self::Portable => Host::start(url, options).map(Client::Portable),
        }
    }

    pub(crate) fn connect(self, url: &str) -> Result<Client> {
        self.connect_with(url, ClientOptions::new())
    }

    pub(crate) fn connect_with(self, url: &str, options: ClientOptions) -> Result<Client> {
        if self == Self::Native {
            return blocking::Client::connect_with(url, options).map(Client::Native);
        }
        let host = Host::start(url, options)?;
        call(&host, portable::Client::connect)?;
        Ok(Client::Portable(host))
    }
}

impl Client {
    /// Waits for a lock until the hang limit.
    pub(crate) fn acquire(&self, name: &str, settings: &LockSettings) -> Result<Lease> {
        self.acquire_within(name, settings, Some(HANG_LIMIT)).map(Option::unwrap)
    }

    pub(crate) fn try_acquire(&self, name: &str, settings: &LockSettings) -> Result<Option<Lease>> {
        self.acquire_within(name, settings, None)
    }

    /// Waits for the lock for up to `wait`. `None` makes a single attempt.
    pub(crate) fn acquire_within(
        &self,
        name: &str,
        settings: &LockSettings,
        wait: Option<Duration>,
    ) -> Result<Option<Lease>> {
        match self {
            Self::Native(client) => {
                let lock = client.lock(name).settings(settings);
                let lease = match wait {
                    Some(wait) => Some(lock.acquire_timeout(wait)?),
                    None => lock.try_acquire()?,
                };
                Ok(lease.map(Lease::Native))
            }
            Self::Portable(_) => self.begin(&[name], settings, wait)?.finish(),
        }
    }

    /// Begins to acquire these locks together, as an event loop does.
    pub(crate) fn begin(
        &self,
        names: &[&str],
        settings: &LockSettings,
        wait: Option<Duration>,
    ) -> Result<Pending> {
        match self {
            Self::Native(client) => {
                let mut locks = names.iter().map(|name| client.lock(*name).settings(settings));
                let first = locks.next().unwrap();
                let lock = if names.len() == 1 { first } else { first.and(locks) };
                // A new loop has no connection yet, so the engine sends the requests.
                let (event_loop, (send, outcome)) = (EventLoop::new().unwrap(), mpsc::channel());
                let done = move |lease| drop(send.send(lease));
                let operation = match wait {
                    Some(_) => {
                        lock.begin_acquire(&event_loop, wait, move |lease| done(lease.map(Some)))
                    }
                    None => lock.begin_try_acquire(&event_loop, None, done),
                };
                Ok(Pending::Native { outcome, _keeps: (operation?, Some(event_loop)) })
            }
            Self::Portable(host) => {
                let lock = with(host, |client, _| {
                    let locks = names.iter().map(|name| client.lock(name, settings).map(Arc::new));
                    let mut locks = locks.collect::<Result<Vec<_>>>()?;
                    client.several(&locks.remove(0), locks).map(Arc::new)
                })?;
                let call = start(host, |client, call, now| match wait {
                    Some(_) => client.acquire(call, &lock, wait, now),
                    None => client.try_acquire(call, &lock, None, now),
                });
                Ok(Pending::Portable(host.clone(), call))
            }
        }
    }

    /// Applies an action to a lock by its owner token, and retries through an outage.
    pub(crate) fn act(
        &self,
        name: &str,
        token: &str,
        action: TokenAction,
    ) -> Result<Option<Duration>> {
        self.act_within(name, token, action, HANG_LIMIT)
    }

    /// Like [`act`](Self::act), but gives up after an outage of this length.
    pub(crate) fn act_within(
        &self,
        name: &str,
        token: &str,
        action: TokenAction,
        outage: Duration,
    ) -> Result<Option<Duration>> {
        let (token, outage) = (token.as_bytes(), Some(outage));
        match self {
            Self::Native(client) => client.token_action(name, token, action, outage, None),
            Self::Portable(host) => {
                let begin = |client: &mut portable::Client, call, now| {
                    client.token_action(call, (name, token), Ok(action), outage, now);
                };
                match call(host, begin)? {
                    Event::Done { found, valid, .. } => Ok(found.then_some(valid)),
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    pub(crate) fn close(&self) {
        match self {
            Self::Native(client) => client.close(),
            Self::Portable(host) => {
                call(host, |client, call, now| client.close(call, Duration::ZERO, now)).unwrap();
            }
        }
    }

    pub(crate) fn inspect(&self, name: &str) -> Inspection {
        match self {
            Self::Native(client) => client.inspect(name).unwrap(),
            Self::Portable(host) => {
                match call(host, |client, call, now| client.inspect(call, name, now)).unwrap() {
                    Event::Told { inspection, .. } => *inspection,
                    other => panic!("{other:?}"),
                }
            }
        }
    }
}

/// An acquire whose caller does not run until it calls [`Pending::grant`].
pub(crate) enum Pending {
    Native {
        outcome: Receiver<Result<Option<blocking::Lease>>>,
        _keeps: (Operation, Option<EventLoop>),
    },
    Portable(Arc<Mutex<Host>>, u32),
}

impl Pending {
    pub(crate) fn cancel(self) {
        match self {
            Self::Native { .. } => drop(self),
            Self::Portable(host, call) => with(&host, |client, now| client.give_up(call, now)),
        }
    }

    /// Waits for the outcome, and does not accept its lease.
    pub(crate) fn grant(self) -> Result<Option<Lease>> {
        match self {
            Self::Native { outcome, _keeps } => {
                Ok(outcome.recv_timeout(HANG_LIMIT).unwrap()?.map(Lease::Native))
            }
            Self::Portable(host, call) => Ok(match finish(&host, call)? {
                Event::Acquired { lease, .. } => Some(Lease::Portable(host, lease)),
                _ => None,
            }),
        }
    }

    /// Completes the acquire as a host does: accepts the lease, or resumes the acquire if it can't.
    pub(crate) fn finish(self) -> Result<Option<Lease>> {
        match self.grant()? {
            Some(lease) if !lease.accept() => lease.resume().finish(),
            outcome => Ok(outcome),
        }
    }
}

impl Lease {
    pub(crate) fn accept(&self) -> bool {
        match self {
            Self::Native(lease) => lease.accept(),
            Self::Portable(host, lease) => with(host, |client, now| client.accept(*lease, now)),
        }
    }

    pub(crate) fn resume(self) -> Pending {
        match self {
            Self::Native(lease) => {
                let (send, outcome) = mpsc::channel();
                let operation = lease.begin_resume(move |lease| drop(send.send(lease))).unwrap();
                Pending::Native { outcome, _keeps: (operation, None) }
            }
            Self::Portable(host, lease) => {
                let call = start(&host, |client, call, now| client.resume(lease, call, now));
                Pending::Portable(host, call)
            }
        }
    }

    /// The lease of the next lock that was acquired with this one.
    pub(crate) fn take_other(&self) -> Option<Self> {
        match self {
            Self::Native(lease) => lease.take_other().map(Self::Native),
            Self::Portable(host, lease) => {
                let other = with(host, |client, _| client.next(*lease))?;
                Some(Self::Portable(host.clone(), other))
            }
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        match self {
            Self::Native(lease) => lease.remaining(),
            Self::Portable(host, lease) => with(host, |client, now| client.remaining(*lease, now)),
        }
    }

    /// Leaves the lock to the server, and returns its owner token.
    pub(crate) fn abandon(self) -> String {
        match self {
            Self::Native(lease) => {
                lease.abandon();
                lease.owner_token()
            }
            Self::Portable(host, lease) => with(&host, |client, now| {
                let token = client.owner_token(lease);
                client.discard(lease, now);
                token
            }),
        }
    }

    pub(crate) fn fence(&self) -> u64 {
        match self {
            Self::Native(lease) => lease.fence(),
            Self::Portable(host, lease) => host.lock().unwrap().client.fence(*lease),
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        match self {
            Self::Native(lease) => lease.is_held(),
            Self::Portable(host, lease) => {
                let mut host = host.lock().unwrap();
                let now = host.now();
                host.client.is_held(*lease, now)
            }
        }
    }

    pub(crate) fn release(self) -> Result<()> {
        match self {
            Self::Native(lease) => lease.release(),
            Self::Portable(host, lease) => {
                call(&host, |client, call, now| client.release(lease, call, None, now)).map(drop)
            }
        }
    }
}

/// Gives the portable client its sockets and its clock. A thread polls them while the host lives.
pub(crate) struct Host {
    client: portable::Client,
    started: Instant,
    sockets: HashMap<u32, TcpStream>,
    buffer: Vec<u8>,
    last_call: u32,
    /// The final event of each call that its caller has not taken yet.
    ended: HashMap<u32, Event>,
}

pub(crate) fn with<T>(
    host: &Mutex<Host>,
    call: impl FnOnce(&mut portable::Client, Moment) -> T,
) -> T {
    let mut host = host.lock().unwrap();
    let now = host.now();
    call(&mut host.client, now)
}

/// Begins a call, and waits for its final event.
fn call(
    host: &Mutex<Host>,
    begin: impl FnOnce(&mut portable::Client, u32, Moment),
) -> Result<Event> {
    finish(host, start(host, begin))
}

fn start(host: &Mutex<Host>, begin: impl FnOnce(&mut portable::Client, u32, Moment)) -> u32 {
    let mut host = host.lock().unwrap();
    host.last_call += 1;
    let (number, now) = (host.last_call, host.now());
    begin(&mut host.client, number, now);
    number
}

fn finish(host: &Mutex<Host>, number: u32) -> Result<Event> {
    let end = Instant::now() + HANG_LIMIT;
    loop {
        let ended = host.lock().unwrap().ended.remove(&number);
        match ended {
            Some(Event::Failed { error, .. }) => return Err(error),
            Some(event) => return Ok(event),
            None => assert!(Instant::now() < end, "a call of the portable client never ended"),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

impl Host {
    fn start(url: &str, options: ClientOptions) -> Result<Arc<Mutex<Self>>> {
        let outside = HostFunctions::for_redis(
            || {
                let half = || u128::from(RandomState::new().hash_one(0));
                half() << 64 | half()
            },
            |path, most| {
                let mut content = std::fs::read(path).map_err(|error| error.to_string())?;
                content.truncate(most);
                Ok(content)
            },
        );
        let started = Instant::now();
        let host = Arc::new(Mutex::new(Self {
            client: portable::Client::new(url, options, outside, moment(started))?,
            started,
            sockets: HashMap::new(),
            buffer: vec![0; 1 << 18],
            last_call: 0,
            ended: HashMap::new(),
        }));
        let weak = Arc::downgrade(&host);
        std::thread::spawn(move || {
            while let Some(host) = weak.upgrade() {
                host.lock().unwrap().run_pass();
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        Ok(host)
    }

    fn now(&self) -> Moment {
        moment(self.started)
    }

    fn run_pass(&mut self) {
        self.read();
        if self.client.wake_at() <= self.now() {
            self.client.wake(self.now());
        }
        while let Some(event) = self.client.next_event() {
            self.handle(event);
        }
        let unsent: Vec<_> =
            self.client.to_write().map(|(number, bytes)| (number, bytes.to_vec())).collect();
        for (number, bytes) in unsent {
            // A failure shows at the next read.
            if let Some(Ok(count)) = self.sockets.get(&number).map(|mut to| to.write(&bytes)) {
                self.client.written(number, count);
            }
        }
    }

    fn read(&mut self) {
        let bytes = &mut self.buffer;
        self.sockets.retain(|&number, socket| {
            let (read, now) = (socket.read(bytes), moment(self.started));
            match read {
                Ok(count @ 1..) => self.client.received(number, &bytes[..count], now),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => {
                    self.client.broken(number, 0, "the server closed it", now);
                    return false;
                }
            }
            true
        });
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::CredentialsWanted { .. } => unreachable!("the client has no such function"),
            Event::Connect { connection, place: Address::Host(address), .. } => {
                match TcpStream::connect(address) {
                    Ok(socket) => {
                        socket.set_nonblocking(true).unwrap();
                        socket.set_nodelay(true).unwrap();
                        self.sockets.insert(connection, socket);
                        self.client.connected(connection, self.now());
                    }
                    Err(error) => self.client.broken(connection, 0, &error.to_string(), self.now()),
                }
            }
            Event::Connect { place, .. } => panic!("this host can't connect to {place:?}"),
            Event::StartTls { .. } => panic!("this host has no TLS"),
            Event::Close(connection) | Event::Reset(connection) => {
                drop(self.sockets.remove(&connection));
            }
            Event::Lost { .. } | Event::MemberLost { .. } => {}
            Event::Acquired { call, .. }
            | Event::Done { call, .. }
            | Event::HeldLocks { call, .. }
            | Event::Busy { call }
            | Event::Failed { call, .. }
            | Event::Listed { call, .. }
            | Event::Told { call, .. } => drop(self.ended.insert(call, event)),
        }
    }
}

/// The host's clock. It starts at one hour, as the client subtracts TTLs from it.
fn moment(started: Instant) -> Moment {
    let elapsed = Duration::from_secs(3600) + started.elapsed();
    Moment::from_nanos(elapsed.as_nanos().try_into().unwrap())
}
