//! Servers that send without end: an answer has a size limit, and deadlines count while bytes arrive. Each test
//! has a process of its own, as a flood slows down the engine's thread, which all clients share.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind};
use fencelock_testserver::TestPostgres;

use crate::common::{LONG_TTL, await_return, is_alone, patient};
use crate::either::{Kind, on_both_clients};

const MB: usize = 1 << 20;
/// A flood ends after this time or this many bytes, so that a client without limits fails the test.
const FLOOD_LIMIT: (Duration, usize) = (LONG_TTL, 200 * MB);

/// Repeats `part` until the client hangs up, and returns how many bytes that took.
fn flood(socket: &mut TcpStream, part: &[u8], most: usize) -> usize {
    let (bytes, end) = (part.repeat(MB.div_ceil(part.len())), Instant::now() + FLOOD_LIMIT.0);
    let mut sent = 0;
    while sent < most && Instant::now() < end && socket.write_all(&bytes).is_ok() {
        sent += bytes.len();
    }
    sent
}

/// Starts a server that replies to a connection's first packet with `greeting`, and then floods it. The receiver
/// gets the number of bytes sent on each connection.
fn start_flooding_server(
    greeting: Vec<u8>,
    part: Vec<u8>,
    most: usize,
) -> (SocketAddr, Receiver<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (report, reports)) = (listener.local_addr().unwrap(), mpsc::channel());
    thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            if socket.read(&mut [0; 4096]).is_ok() && socket.write_all(&greeting).is_ok() {
                // The test may be over.
                let _ = report.send(flood(&mut socket, &part, most));
            }
        }
    });
    (address, reports)
}

fn timeouts(seconds: u64) -> ClientOptions {
    let time = Duration::from_secs(seconds);
    ClientOptions::new().connect_timeout(time).response_timeout(time)
}

/// Asserts that a call with a timeout of 1 s fails long before the flood ends.
fn assert_times_out<T>(call: impl FnOnce() -> fencelock::Result<T> + Send + 'static) {
    let error = await_return(|| call().err().unwrap());
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

/// A row with one large column, and one with many empty columns, which take more memory than bytes.
fn rows() -> [Vec<u8>; 2] {
    let large = [&[0, 1, 0, 16, 0, 0][..], &vec![b'x'; MB]].concat();
    [message(b'D', &large), message(b'D', &[&[4, 0][..], &[0; 4096]].concat())]
}

#[test]
fn postgres_refuses_endless_rows_while_it_connects() {
    if !is_alone("ci::floods::postgres_refuses_endless_rows_while_it_connects") {
        return;
    }
    for row in rows() {
        let logged_in = [message(b'R', &[0; 4]), message(b'Z', b"I")].concat();
        let (address, sent) = start_flooding_server(logged_in, row, FLOOD_LIMIT.1 / 2);
        let url = format!("postgres://app@{address}/shop?sslmode=disable");
        let error = Client::connect_with(&url, patient()).unwrap_err();
        assert!(error.to_string().contains("larger than"), "{error}");
        assert!(sent.recv().unwrap() < FLOOD_LIMIT.1 / 2);
    }
}

/// A client of a real PostgreSQL, behind a relay that answers each `inspect` by a flood of `part`.
fn flooded_postgres(
    server: &TestPostgres,
    part: Vec<u8>,
    most: usize,
    options: ClientOptions,
) -> Client {
    drop(Client::connect(&server.url()).unwrap());
    let (listener, real) = (TcpListener::bind("127.0.0.1:0").unwrap(), server.port());
    let url = format!("postgres://postgres@{}/postgres", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut server) = TcpStream::connect(("127.0.0.1", real)) else { return };
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            let mut bytes = [0; 8192];
            while let Ok(count @ 1..) = client.read(&mut bytes) {
                if String::from_utf8_lossy(&bytes[..count]).contains("fencelock.inspect") {
                    flood(&mut client, &part, most);
                } else if server.write_all(&bytes[..count]).is_err() {
                    break;
                }
            }
        }
    });
    Client::connect_with(&format!("{url}?sslmode=disable"), options).unwrap()
}

#[test]
fn postgres_refuses_endless_rows_for_a_call_and_recovers() {
    if !is_alone("ci::floods::postgres_refuses_endless_rows_for_a_call_and_recovers") {
        return;
    }
    let server = TestPostgres::start();
    let [row, _] = rows();
    let client = flooded_postgres(&server, row, FLOOD_LIMIT.1, patient());
    let error = client.inspect("a").unwrap_err();
    assert!(error.to_string().contains("larger than"), "{error}");
    client.lock("a").acquire().unwrap().release().unwrap();
}

#[test]
fn postgres_keeps_a_deadline_while_notices_arrive() {
    if !is_alone("ci::floods::postgres_keeps_a_deadline_while_notices_arrive") {
        return;
    }
    let server = TestPostgres::start();
    let options = ClientOptions::new().response_timeout(Duration::from_secs(1));
    let client = flooded_postgres(&server, message(b'N', b"Mhello\0\0"), usize::MAX, options);
    assert_times_out(move || client.inspect("a"));
}

on_both_clients!(redis_refuses_an_endless_answer);
fn redis_refuses_an_endless_answer(kind: Kind) {
    if !is_alone(&format!("ci::floods::redis_refuses_an_endless_answer::{kind:?}").to_lowercase()) {
        return;
    }
    let text = format!("${MB}\r\n{}\r\n", "x".repeat(MB)).into_bytes();
    let (address, sent) = start_flooding_server(b"*9999\r\n".to_vec(), text, FLOOD_LIMIT.1);
    let error = kind.connect_with(&format!("redis://{address}"), patient()).err().unwrap();
    assert!(error.to_string().contains("could not be parsed"), "{error}");
    assert!(sent.recv().unwrap() < FLOOD_LIMIT.1 / 2);
}

on_both_clients!(redis_keeps_a_deadline_while_messages_arrive);
fn redis_keeps_a_deadline_while_messages_arrive(kind: Kind) {
    if !is_alone(
        &format!("ci::floods::redis_keeps_a_deadline_while_messages_arrive::{kind:?}")
            .to_lowercase(),
    ) {
        return;
    }
    let push = format!(">2\r\n+news\r\n+{}\r\n", "x".repeat(100)).into_bytes();
    let (address, _) = start_flooding_server(Vec::new(), push, usize::MAX);
    let url = move || format!("redis://{address}");
    assert_times_out(move || kind.connect_with(&url(), timeouts(1)));
    assert_times_out(move || kind.lazy(&url(), timeouts(1))?.try_acquire("a", &<_>::default()));
}

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat()
}

/// The first message of a `ZooKeeper`: a session of 30 s, with an empty password.
fn welcome() -> Vec<u8> {
    frame(&[&[0; 4], &30_000_i32.to_be_bytes(), &7_i64.to_be_bytes(), &[0; 5]])
}

#[test]
fn zookeeper_keeps_a_deadline_while_notifications_arrive() {
    if !is_alone("ci::floods::zookeeper_keeps_a_deadline_while_notifications_arrive") {
        return;
    }
    let notification = frame(&[&[0xff; 12], &[0; 16]]);
    let (address, _) = start_flooding_server(welcome(), notification, usize::MAX);
    assert_times_out(move || Client::connect_with(&format!("zookeeper://{address}"), timeouts(1)));
}
