//! Hands out ports so that no test reaches the server of another one.
//!
//! A port has to stay reserved while its server is down, and after its test, whose clients may
//! still be retrying. So ports come from below the ephemeral range, in blocks. A process reserves a
//! block by binding a UDP socket to its first port, which leaves the TCP port free.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::sync::{LazyLock, Mutex, PoisonError};

const FIRST_PORT: u16 = 10_000;
/// The number of ports. It is also the offset from a cluster node's port to its bus port.
const PORTS: u16 = 10_000;
const BLOCK_SIZE: u16 = 20;
/// How many blocks a process keeps before it gives up its oldest.
const MAX_BLOCKS: usize = 50;

struct Ports {
    /// The next port to try, as an offset from `FIRST_PORT`.
    next: u16,
    blocks: VecDeque<UdpSocket>,
}

static STATE: LazyLock<Mutex<Ports>> = LazyLock::new(|| {
    // Processes start at different blocks, so that one seldom reuses the ports of its predecessor.
    let block = std::process::id() % u32::from(PORTS / BLOCK_SIZE);
    let next = u16::try_from(block).unwrap_or(0) * BLOCK_SIZE;
    Mutex::new(Ports { next, blocks: VecDeque::new() })
});

/// Returns a free port of 127.0.0.1 that no other test server gets, in this process or another.
pub fn reserve_port() -> u16 {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..PORTS {
        let port = FIRST_PORT + state.next;
        if state.next.is_multiple_of(BLOCK_SIZE) {
            let Ok(block) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else {
                state.next = (state.next + BLOCK_SIZE) % PORTS;
                continue;
            };
            state.blocks.push_front(block);
            state.blocks.truncate(MAX_BLOCKS);
        }
        state.next = (state.next + 1) % PORTS;
        if is_free(port) && is_free(port + PORTS) {
            return port;
        }
    }
    panic!("no port from {FIRST_PORT} to {} is free", FIRST_PORT + PORTS)
}
