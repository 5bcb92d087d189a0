//! Servers and proxies that speak RESP2 only, or pass no messages on: locks work, by polling.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fencelock::blocking::Client;

use crate::common::{HANG_LIMIT, Stage, eventually};

/// A proxy that rejects some commands as unknown, and forwards the rest.
struct Proxy {
    port: u16,
    refused: Arc<AtomicUsize>,
}

impl Proxy {
    fn start(server: u16, unknown: &'static [&'static str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let refused = Arc::new(AtomicUsize::new(0));
        let count = refused.clone();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let (client, count) = (client.unwrap(), count.clone());
                let Ok(server) = TcpStream::connect(("127.0.0.1", server)) else { continue };
                let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut to);
                    let _ = to.shutdown(std::net::Shutdown::Both);
                });
                std::thread::spawn(move || pass(client, &server, unknown, &count));
            }
        });
        Self { port, refused }
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}/0", self.port)
    }
}

fn pass(client: TcpStream, mut server: &TcpStream, unknown: &[&str], refused: &AtomicUsize) {
    let mut reader = BufReader::new(client);
    while let Some((name, command)) = read_command(&mut reader) {
        if unknown.contains(&name.to_ascii_uppercase().as_str()) {
            refused.fetch_add(1, Ordering::SeqCst);
            // Send an unknown command instead, so that the server's error keeps its place among the replies.
            let none = format!("*1\r\n${}\r\nNO{name}\r\n", name.len() + 2);
            if server.write_all(none.as_bytes()).is_err() {
                break;
            }
        } else if server.write_all(&command).is_err() {
            break;
        }
    }
    let _ = server.shutdown(std::net::Shutdown::Write);
}

/// Reads one command, and returns its name and its raw bytes.
fn read_command(reader: &mut BufReader<TcpStream>) -> Option<(String, Vec<u8>)> {
    let mut bytes = Vec::new();
    let words = read_number(reader, &mut bytes)?;
    let mut name = String::new();
    for at in 0..words {
        let length = read_number(reader, &mut bytes)?;
        let start = bytes.len();
        bytes.resize(start + length + 2, 0);
        reader.read_exact(&mut bytes[start..]).ok()?;
        if at == 0 {
            name = String::from_utf8_lossy(&bytes[start..start + length]).into_owned();
        }
    }
    Some((name, bytes))
}

fn read_number(reader: &mut BufReader<TcpStream>, bytes: &mut Vec<u8>) -> Option<usize> {
    let start = bytes.len();
    reader.read_until(b'\n', bytes).ok()?;
    std::str::from_utf8(bytes.get(start + 1..)?).ok()?.trim_end().parse().ok()
}

/// Returns the notification mode of the only waiter: `P` for pub/sub, or `-` for polling.
fn mode(stage: &Stage) -> String {
    let entries: Vec<String> = stage.query("HVALS {a}:fl:w");
    let waiter = entries.iter().find_map(|entry| entry.split(' ').nth(2));
    waiter.unwrap().to_owned()
}

/// Waits behind a holder until the lock is granted, and returns the waiter's notification mode.
fn wait_and_get_mode(stage: &Stage, url: &str) -> String {
    let client = Client::connect(url).unwrap();
    let lock = client.lock("a");
    let lease = lock.acquire().unwrap();
    let waiting = std::thread::spawn(move || lock.acquire().unwrap());
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    let mode = mode(stage);
    lease.renew().unwrap();
    lease.release().unwrap();
    let next = waiting.join().unwrap();
    assert!(next.is_held());
    next.release().unwrap();
    mode
}

#[test]
fn without_resp3_messages_come_on_a_second_connection() {
    let stage = Stage::new();
    let proxy = Proxy::start(stage.server.port(), &["HELLO"]);
    assert_eq!(wait_and_get_mode(&stage, &proxy.url()), "P");
    assert!(proxy.refused.load(Ordering::SeqCst) > 0);
    let proxy = Proxy::start(stage.server.port(), &["HELLO"]);
    assert_eq!(wait_and_get_mode(&stage, &format!("{}?protocol=2", proxy.url())), "P");
    assert_eq!(proxy.refused.load(Ordering::SeqCst), 0, "HELLO was sent");
}

#[test]
fn without_messages_the_head_of_the_queue_polls() {
    let stage = Stage::new();
    for unknown in [
        &["HELLO", "SUBSCRIBE"][..],
        &["HELLO", "SUBSCRIBE", "PUBLISH", "PUBSUB"],
        &["SUBSCRIBE"],
        &["PUBLISH"],
        &["PUBSUB"],
    ] {
        let proxy = Proxy::start(stage.server.port(), unknown);
        assert_eq!(wait_and_get_mode(&stage, &proxy.url()), "-", "{unknown:?}");
        assert!(proxy.refused.load(Ordering::SeqCst) > 0);
    }
}

#[test]
fn a_polling_client_withdraws_a_waiter_whose_cancel_was_lost() {
    assert_forgotten_waiter_is_withdrawn(1, "");
}

#[test]
fn a_forgotten_waiter_blocks_no_free_slot() {
    assert_forgotten_waiter_is_withdrawn(2, ":2");
}

fn assert_forgotten_waiter_is_withdrawn(holders: u32, token_suffix: &str) {
    let forgotten = format!("fl1-AAAAAAAAAAAAAAAAAAAAAA{token_suffix}");
    let stage = Stage::new();
    let proxy = Proxy::start(stage.server.port(), &["SUBSCRIBE"]);
    let lock = Client::connect(&proxy.url()).unwrap().lock("a");
    let lock = if holders > 1 { lock.slots(holders) } else { lock };
    let leases: Vec<_> = (0..holders).map(|_| lock.acquire().unwrap()).collect();
    let waiting = std::thread::spawn(move || lock.acquire_timeout(HANG_LIMIT));
    eventually("a waiter is queued", || stage.waiters("a") == 1);
    let entries: Vec<String> = stage.query("HVALS {a}:fl:w");
    let entry = entries.iter().find(|entry| entry.split(' ').nth(2) == Some("-")).unwrap();
    redis::pipe()
        .atomic()
        .hset("{a}:fl:w", &forgotten, entry)
        .zadd("{a}:fl:q", &forgotten, 1)
        .exec(&mut stage.server.connection())
        .unwrap();
    leases[0].release().unwrap();
    waiting.join().unwrap().unwrap().release().unwrap();
    assert_eq!(stage.waiters("a"), 0);
}

#[test]
fn notified_and_polling_waiters_share_one_queue() {
    let stage = Stage::new();
    let proxy = Proxy::start(stage.server.port(), &["HELLO", "SUBSCRIBE"]);
    let clients = [&stage.url(), &proxy.url(), &stage.url(), &proxy.url()];
    let clients = clients.map(|url| Client::connect(url).unwrap());
    let lease = clients[0].lock("a").acquire().unwrap();
    let (send, order) = std::sync::mpsc::channel();
    let waiting: Vec<_> = (0..8)
        .map(|number| {
            let (lock, send) = (clients[number % 4].lock("a"), send.clone());
            let thread = std::thread::spawn(move || {
                let lease = lock.acquire().unwrap();
                send.send(number).unwrap();
                lease.release().unwrap();
            });
            eventually("a waiter is queued", || stage.waiters("a") == number as u64 + 1);
            thread
        })
        .collect();
    lease.release().unwrap();
    for thread in waiting {
        thread.join().unwrap();
    }
    assert_eq!(order.try_iter().collect::<Vec<_>>(), (0..8).collect::<Vec<_>>());
}

/// Kvrocks answers so with `resp3-enabled no`.
#[test]
fn a_server_that_answers_hello_3_with_protocol_2_gets_a_second_connection() {
    let stage = Stage::new();
    let port = crate::proxy::start(vec![stage.server.port()], |words| {
        if words[0] == b"HELLO" && words.len() == 2 {
            words[1] = b"2".to_vec();
        }
        crate::proxy::Action::Pass(0)
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    client.lock("a").try_acquire().unwrap().unwrap().release().unwrap();
    let connections = stage.connections();
    assert!(connections.iter().any(|line| line.contains(" sub=2 ")), "{connections:#?}");
}
