//! Renewals that find the window full. The server is real, and the client's time is simulated.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use fencelock::portable::{Address, Client, Event, HostFunctions, Moment};
use fencelock::{ClientOptions, LockSettings};

use crate::common::{HANG_LIMIT, Stage};

const START: Moment = Moment::from_nanos(3_600_000_000_000);
const TTL: Duration = Duration::from_secs(600);
/// Their renewals fill the first window several times.
const LEASES: u32 = 400;

/// Serves a client until one of its calls ends, and returns that event.
fn serve(client: &mut Client, socket: &mut Option<(u32, TcpStream)>, now: Moment) -> Event {
    let mut bytes = [0; 4096];
    loop {
        match client.next_event() {
            Some(Event::Connect { connection, place: Address::Host(address), .. }) => {
                let stream = TcpStream::connect(address).unwrap();
                stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
                stream.set_nodelay(true).unwrap();
                *socket = Some((connection, stream));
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
    let random = || u128::from(RandomState::new().hash_one(0));
    let functions = HostFunctions::for_redis(random, |_, _| Err("no files".to_owned()));
    let mut client = Client::new(&stage.url(), ClientOptions::new(), functions, START).unwrap();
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
