//! Renewals that meet a burst. The server is real, and the client's time is simulated.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use fencelock::portable::{Address, Client, Event, HostFunctions, Moment};
use fencelock::{ClientOptions, Expiry, LockSettings, TokenAction};

use crate::common::{HANG_LIMIT, Stage};

const START: Moment = Moment::from_nanos(3_600_000_000_000);
const TTL: Duration = Duration::from_secs(600);
/// Their renewals fill the first window several times.
const LEASES: u32 = 400;

fn new_client(stage: &Stage) -> Client {
    let random = || u128::from(RandomState::new().hash_one(0));
    let functions = HostFunctions::for_redis(random, |_, _| Err("no files".to_owned()));
    Client::new(&stage.url(), ClientOptions::new(), functions, START).unwrap()
}

fn open(address: impl ToSocketAddrs) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Serves a client until one of its calls ends, and returns that event.
fn serve(client: &mut Client, socket: &mut Option<(u32, TcpStream)>, now: Moment) -> Event {
    let mut bytes = [0; 4096];
    loop {
        match client.next_event() {
            Some(Event::Connect { connection, place: Address::Host(address), .. }) => {
                *socket = Some((connection, open(address)));
                client.connected(connection, now);
            }
            Some(event) => return event,
            None => {
                let (connection, stream) = socket.as_mut().unwrap();
                client.take_writes().for_each(|(_, unsent)| stream.write_all(&unsent).unwrap());
                let count = stream.read(&mut bytes).unwrap();
                assert!(count > 0, "the server has closed the connection");
                client.received(*connection, &bytes[..count], now);
            }
        }
    }
}

#[test]
fn a_renewal_that_fits_no_batch_stays_in_the_backlog() {
    let stage = Stage::new();
    let mut client = new_client(&stage);
    let mut socket = None;
    let mut leases = Vec::new();
    for call in 1..=LEASES {
        // Redis renews exclusive leases in batches, and each reader alone.
        let settings = LockSettings {
            ttl: Some(TTL),
            shared: call.is_multiple_of(3),
            ..LockSettings::default()
        };
        let lock = client.lock(&call.to_string(), &settings).unwrap().into();
        client.try_acquire(call, &lock, None, START);
        match serve(&mut client, &mut socket, START) {
            Event::Acquired { lease, .. } => leases.push(lease),
            event => unreachable!("{event:?}"),
        }
    }
    let now = START + TTL / 3;
    client.wake(now);
    // Time stands still, so nothing is retried. Each inspection takes the renewals a round trip on.
    for call in LEASES + 1..=2 * LEASES {
        client.inspect(call, "1", now);
        serve(&mut client, &mut socket, now);
        leases.retain(|&lease| client.remaining(lease, now) < TTL * 9 / 10);
        if leases.is_empty() {
            break;
        }
    }
    assert!(leases.is_empty(), "{} leases were not renewed", leases.len());
}

/// A client that holds the lock `held`, and has asked for a burst of others. The server gets those
/// requests only when the test serves the shared connection.
struct Burst {
    stage: Stage,
    client: Client,
    lease: u32,
    now: Moment,
    /// The shared connection, and then the spare.
    sockets: Vec<(u32, TcpStream)>,
    /// What the client has written to each of them.
    unsent: [Vec<u8>; 2],
    ended_calls: Vec<u32>,
}

const SHARED: usize = 0;
const SPARE: usize = 1;
const BURST: std::ops::Range<u32> = 100..200;
const BY_TOKEN: u32 = 2;

impl Burst {
    fn new() -> Self {
        Self::before_renewal(TTL / 4)
    }

    fn before_renewal(time: Duration) -> Self {
        let stage = Stage::new();
        let mut client = new_client(&stage);
        let settings = LockSettings { ttl: Some(TTL), ..LockSettings::default() };
        let held = client.lock("held", &settings).unwrap();
        client.try_acquire(1, &held.into(), None, START);
        let mut socket = None;
        let Event::Acquired { lease, .. } = serve(&mut client, &mut socket, START) else {
            unreachable!("the lock is free")
        };
        let now = START + client.remaining(lease, START) - TTL * 2 / 3 - time;
        let (sockets, unsent, ended_calls) = (vec![socket.unwrap()], [vec![], vec![]], vec![]);
        let mut burst = Self { stage, client, lease, now, sockets, unsent, ended_calls };
        for call in BURST {
            let lock = burst.client.lock(&call.to_string(), &settings).unwrap();
            burst.client.try_acquire(call, &lock.into(), None, now);
        }
        burst.advance_ms(0);
        burst
    }

    fn act(&mut self, action: TokenAction) {
        let token = self.client.owner_token(self.lease);
        self.client.token_action(BY_TOKEN, ("held", token.as_bytes()), Ok(action), None, self.now);
        self.advance_ms(0);
    }

    fn advance_ms(&mut self, time: u64) {
        self.now = self.now + Duration::from_millis(time);
        self.client.wake(self.now);
        while let Some(event) = self.client.next_event() {
            match event {
                Event::Connect { connection, place: Address::Host(address), .. } => {
                    self.sockets.push((connection, open(address)));
                    self.client.connected(connection, self.now);
                }
                Event::Acquired { call, .. } | Event::Done { call, .. } => {
                    self.ended_calls.push(call);
                }
                other => unreachable!("{other:?}"),
            }
        }
        for (connection, bytes) in self.client.take_writes() {
            let at = self.sockets.iter().position(|(open, _)| *open == connection).unwrap();
            self.unsent[at].extend_from_slice(&bytes);
        }
    }

    fn serve_until(&mut self, at: usize, is_done: impl Fn(&mut Self) -> bool) {
        let mut bytes = [0; 4096];
        while !is_done(self) {
            let (connection, stream) = &mut self.sockets[at];
            stream.write_all(&std::mem::take(&mut self.unsent[at])).unwrap();
            let count = stream.read(&mut bytes).unwrap();
            assert!(count > 0, "the server has closed the connection");
            self.client.received(*connection, &bytes[..count], self.now);
            self.advance_ms(0);
        }
    }

    fn has_acted(&mut self) -> bool {
        self.ended_calls.contains(&BY_TOKEN)
    }

    fn time_left(&self) -> Duration {
        Duration::from_millis(self.stage.query("PTTL held"))
    }
}

#[test]
fn a_renewal_passes_requests_that_the_server_has_yet_to_read() {
    let mut burst = Burst::before_renewal(Duration::from_millis(10));
    burst.advance_ms(10);
    burst.advance_ms(200);
    burst.serve_until(SPARE, |of| of.client.remaining(of.lease, of.now) > TTL * 9 / 10);
    assert!(burst.ended_calls.is_empty());
}

fn new_expiries(time: Duration) -> [TokenAction; 2] {
    [TokenAction::Set(Expiry::After(time)), TokenAction::Replace(time)]
}

#[test]
fn the_late_copy_of_a_new_expiry_spares_another_clients_extension() {
    for action in new_expiries(TTL / 2) {
        let mut burst = Burst::new();
        burst.act(action);
        burst.advance_ms(200);
        burst.serve_until(SPARE, Burst::has_acted);
        assert!(burst.time_left() <= TTL / 2, "{action:?}");

        let (mut other, now) = (new_client(&burst.stage), burst.now);
        let token = burst.client.owner_token(burst.lease);
        let longer = TokenAction::Replace(TTL * 10);
        other.token_action(1, ("held", token.as_bytes()), Ok(longer), None, now);
        assert!(matches!(serve(&mut other, &mut None, now), Event::Done { .. }));

        // The backlog's last requests follow the late copy.
        burst.serve_until(SHARED, |of| of.ended_calls.len() > BURST.len());
        assert!(burst.time_left() > TTL * 9, "[broken promise] {action:?} ran again");
    }
}

#[test]
fn a_new_expiry_behind_a_burst_shortens_or_prolongs_the_lock() {
    for time in [TTL / 2, TTL * 2] {
        for action in new_expiries(time) {
            let mut burst = Burst::new();
            burst.act(action);
            burst.serve_until(SHARED, Burst::has_acted);
            assert!((time * 2 / 3..=time).contains(&burst.time_left()), "{action:?}");
        }
    }
}

#[test]
fn a_lock_without_an_expiry_gets_one_behind_a_burst_only_by_set() {
    for (action, expires) in new_expiries(TTL).into_iter().zip([true, false]) {
        let mut burst = Burst::new();
        burst.stage.query::<()>("PERSIST held");
        burst.act(action);
        burst.serve_until(SHARED, Burst::has_acted);
        assert_eq!(burst.stage.query::<i64>("PTTL held") > 0, expires, "{action:?}");
    }
}
