//! How long the portable client waits for its host's function. The server is real, and the clock
//! advances only while the client has no connection.

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use fencelock::portable::{Address, Client, Event, HostFunctions, Moment};
use fencelock::{ClientOptions, Credentials, ErrorKind, LockSettings, Result};

use crate::common::{HANG_LIMIT, Stage};

/// The host of a client that has one connection at a time.
struct Host {
    client: Client,
    now: Moment,
    socket: Option<(u32, TcpStream)>,
    /// The calls of the function that have yet to return, each with its end.
    calls: Vec<(Moment, u32)>,
}

impl Host {
    /// Makes one attempt, while each call of the function takes `delay` and returns `password`.
    /// Returns how long the attempt took.
    fn attempt(&mut self, name: &str, password: &str, delay: Duration) -> Result<Duration> {
        let (lock, begun) = (self.client.lock(name, &LockSettings::default())?.into(), self.now);
        self.client.try_acquire(1, &lock, None, begun);
        loop {
            match self.client.next_event() {
                Some(Event::Acquired { lease, .. }) => {
                    self.client.discard(lease, self.now);
                    return Ok(self.now.since(begun));
                }
                Some(Event::Failed { error, .. }) => return Err(error),
                Some(Event::CredentialsWanted { call }) => {
                    self.calls.push((self.now + delay, call));
                }
                Some(Event::Connect { connection, place: Address::Host(address), .. }) => {
                    let socket = TcpStream::connect(address).unwrap();
                    socket.set_read_timeout(Some(HANG_LIMIT)).unwrap();
                    self.socket = Some((connection, socket));
                    self.client.connected(connection, self.now);
                }
                Some(Event::Close(closed) | Event::Reset(closed)) => {
                    drop(self.socket.take_if(|(open, _)| *open == closed));
                }
                Some(other) => unreachable!("{other:?}"),
                None if self.socket.is_some() => self.exchange(),
                None => self.advance(password),
            }
        }
    }

    fn exchange(&mut self) {
        let (connection, socket) = self.socket.as_mut().unwrap();
        let unsent: Vec<u8> =
            self.client.to_write().flat_map(|(_, bytes)| bytes.to_vec()).collect();
        self.client.written(*connection, unsent.len());
        let mut bytes = [0; 4096];
        if let Ok(count @ 1..) = socket.write_all(&unsent).and_then(|()| socket.read(&mut bytes)) {
            self.client.received(*connection, &bytes[..count], self.now);
        } else {
            self.client.broken(*connection, 0, "the server closed it", self.now);
            self.socket = None;
        }
    }

    /// Skips to the end of the next call, or to the client's next timeout.
    fn advance(&mut self, password: &str) {
        let wake_at = self.client.wake_at();
        if self.calls.first().is_some_and(|(end, _)| *end <= wake_at) {
            let (end, call) = self.calls.remove(0);
            self.now = self.now.max(end);
            self.client.credentials(call, Ok(Credentials::new("app", password)), self.now);
        } else {
            self.now = self.now.max(wake_at);
            self.client.wake(self.now);
        }
    }
}

/// Ends a client's login, and leaves only `password` valid. Returns how long its next attempt takes.
fn attempt_after_new_login(password: &str, delay: Duration) -> Result<Duration> {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >old ~* &* +@all");
    let random = || u128::from(RandomState::new().hash_one(0));
    let functions = HostFunctions::for_redis(random, |_, _| Err("no files".to_owned()));
    let now = Moment::from_nanos(1) + Duration::from_secs(3600);
    let client =
        Client::new(&stage.url(), ClientOptions::new().credentials_from_host(), functions, now)?;
    let mut host = Host { client, now, socket: None, calls: Vec::new() };
    host.attempt("a", "old", Duration::ZERO).unwrap();

    stage.query::<()>(&format!("ACL SETUSER app resetpass >{password}"));
    stage.query::<u64>("CLIENT KILL USER app");
    host.now = host.now + Duration::from_secs(1);
    while host.socket.is_some() {
        host.exchange();
    }
    host.attempt("b", password, delay)
}

#[test]
fn a_slow_function_costs_a_delay_and_no_attempt() {
    for delay in [400, 1500, 4000].map(Duration::from_millis) {
        assert_eq!(attempt_after_new_login("new", delay).unwrap(), delay);
    }
}

#[test]
fn a_function_that_hangs_costs_half_a_second_or_an_error_in_time() {
    let never = Duration::from_secs(3600);
    assert_eq!(attempt_after_new_login("old", never).unwrap(), Duration::from_millis(500));
    assert_eq!(attempt_after_new_login("new", never).unwrap_err().kind(), ErrorKind::Denied);
}
