//! When the portable client resets a silent connection. The server is real until the outage begins,
//! and from then on time is simulated.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use fencelock::portable::{Address, Client, Event, HostFunctions, Moment};
use fencelock::{ClientOptions, LockSettings};

use crate::common::{HANG_LIMIT, Stage};

const START: Moment = Moment::from_nanos(3_600_000_000_000);
const TIMEOUT: Duration = Duration::from_secs(15);

/// Serves a client that has not connected yet, until one of its calls ends.
fn serve(client: &mut Client) {
    let Some(Event::Connect { connection, place: Address::Host(address), .. }) =
        client.next_event()
    else {
        unreachable!("the client connects first")
    };
    let (mut socket, mut bytes) = (TcpStream::connect(address).unwrap(), [0; 4096]);
    socket.set_read_timeout(Some(HANG_LIMIT)).unwrap();
    client.connected(connection, START);
    while client.next_event().is_none() {
        client.take_writes().for_each(|(_, unsent)| socket.write_all(&unsent).unwrap());
        let count = socket.read(&mut bytes).unwrap();
        client.received(connection, &bytes[..count], START);
    }
}

/// Returns how long after the start of an outage the connection of a wait is reset.
fn time_until_reset(is_queued: bool) -> Duration {
    let stage = Stage::new();
    stage.query::<()>("SET a other");
    let random = || u128::from(RandomState::new().hash_one(0));
    let functions = HostFunctions::for_redis(random, |_, _| Err("no files".to_owned()));
    let mut client = Client::new(&stage.url(), ClientOptions::new(), functions, START).unwrap();
    let lock = client.lock("a", &LockSettings::default()).unwrap().into();
    if is_queued {
        client.acquire(1, &lock, Some(TIMEOUT), START);
    }
    client.inspect(2, "a", START);
    serve(&mut client);
    if !is_queued {
        client.acquire(1, &lock, Some(TIMEOUT), START);
    }
    let mut now = START;
    while now.since(START) < 4 * TIMEOUT {
        client.take_writes().for_each(drop);
        match client.next_event() {
            Some(Event::Reset(_)) => break,
            Some(_) => {}
            None => {
                now = now.max(client.wake_at());
                client.wake(now);
            }
        }
    }
    now.since(START)
}

#[test]
fn a_silent_connection_with_an_acquire_is_reset_within_the_response_timeout() {
    let time = time_until_reset(false);
    assert!(time <= Duration::from_secs(5), "{time:?}");
}

#[test]
fn a_queued_waiter_postpones_the_reset_until_its_wait_ends() {
    assert_eq!(time_until_reset(true), TIMEOUT);
}
