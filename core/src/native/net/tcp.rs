//! Opens TCP connections.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::silent_addresses;
use crate::base::error::{Error, Result};
use crate::process::threads::spawn_thread;
use crate::protocol::{Dial, Endpoints};

/// With [`Dial::probes_often`], how long an address may be silent before it gets a further TCP
/// handshake. Most kernels repeat their own only after 1, 3 and 7 s.
const NEXT_HANDSHAKE_DELAY: Duration = Duration::from_millis(900);
/// How long one address is tried before the next one is tried in parallel.
const NEXT_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// A server's name for error messages, without a password.
pub(crate) type ServerLabel<'a> = &'a (dyn Display + Sync);

/// Returns the addresses of both ends of `stream`, or `None` if it is no longer connected.
pub(crate) fn endpoints(stream: &TcpStream) -> Option<Endpoints> {
    Some(Endpoints { local: stream.local_addr().ok()?, remote: stream.peer_addr().ok()? })
}

/// Resolves a host name on a thread of its own, as the system's resolver blocks.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let (send, found) = tokio::sync::oneshot::channel();
    let address = (host.to_owned(), port);
    spawn_thread("fencelock-dns", move || drop(send.send(address.to_socket_addrs()))).map_err(
        |error| io::Error::other(format!("no thread could be started to resolve it: {error}")),
    )?;
    Ok(found.await.map_err(io::Error::other)??.collect())
}

/// Opens a TCP connection with `TCP_NODELAY` and keepalive. Also returns how long connecting took.
pub(crate) async fn open_tcp(dial: &Dial, host: &str, port: u16) -> Result<(TcpStream, Duration)> {
    let connect = async {
        let addresses = if let Ok(ip) = host.parse::<std::net::IpAddr>() {
            vec![SocketAddr::new(ip, port)]
        } else {
            resolve(host, port).await?
        };
        let addresses = in_order(&addresses, dial.skip);
        let (stream, time) = connect_to_first(addresses, dial.probes_often).await?;
        // Commands are small and waited for: Nagle's algorithm would hold them back.
        stream.set_nodelay(true)?;
        enable_keepalive(&SockRef::from(&stream), dial.probes_often)?;
        Ok((stream, time))
    };
    connect_until(dial, connect).await
}

/// Makes the kernel probe an idle connection, and end it after a minute without an answer. A host
/// that has taken over the server's address answers the next probe with a reset.
fn enable_keepalive(socket: &SockRef<'_>, probes_often: bool) -> io::Result<()> {
    let seconds = Duration::from_secs;
    let often = TcpKeepalive::new().with_time(seconds(1)).with_interval(seconds(1));
    // Older versions of Windows refuse a count. Their ten probes would not outlast a brief split.
    if probes_often && socket.set_tcp_keepalive(&often.with_retries(60)).is_ok() {
        return Ok(());
    }
    let seldom = TcpKeepalive::new().with_time(seconds(30)).with_interval(seconds(3));
    #[cfg(unix)]
    let seldom = seldom.with_interval(seconds(10)).with_retries(3);
    socket.set_tcp_keepalive(&seldom)
}

/// Returns a name's addresses in the order in which to try them.
fn in_order(addresses: &[SocketAddr], skip: usize) -> Vec<SocketAddr> {
    let mut addresses = interleave_families(addresses);
    silent_addresses::move_to_end(&mut addresses);
    let skip = skip.checked_rem(addresses.len()).unwrap_or(0);
    addresses.rotate_left(skip);
    addresses
}

/// Interleaves IPv6 and IPv4 addresses, starting with the family of the first. If one address is
/// unreachable, its whole family usually is.
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let first = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (mut same, mut other): (Vec<_>, Vec<_>) =
        addresses.iter().rev().copied().partition(|address| address.is_ipv6() == first);
    let mut interleaved = Vec::with_capacity(addresses.len());
    while interleaved.len() < addresses.len() {
        interleaved.extend(same.pop());
        interleaved.extend(other.pop());
    }
    interleaved
}

/// Connects to one of the addresses, and returns how long that took. Each attempt starts shortly
/// after the previous one, or when that has failed, and the first to succeed wins (RFC 8305).
/// Otherwise, an address that drops packets would block the others.
async fn connect_to_first(
    addresses: Vec<SocketAddr>,
    probes_often: bool,
) -> io::Result<(TcpStream, Duration)> {
    let mut addresses = addresses.into_iter();
    let mut tries = JoinSet::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    loop {
        if let Some(address) = addresses.next() {
            tries.spawn(connect_to(address, probes_often));
        }
        tokio::select! {
            answer = tries.join_next() => match answer {
                Some(Ok(Ok(connected))) => return Ok(connected),
                Some(Ok(Err(error))) => failure = error,
                Some(Err(error)) => failure = io::Error::other(error),
                None => return Err(failure),
            },
            () = tokio::time::sleep(NEXT_ATTEMPT_DELAY), if addresses.len() > 0 => {}
        }
    }
}

/// Returns the outcome of the first handshake with this address that ends. The earlier handshakes
/// go on beside a further one, as a slow link may still answer them.
async fn connect_to(address: SocketAddr, probes_often: bool) -> io::Result<(TcpStream, Duration)> {
    let mut handshakes = JoinSet::new();
    loop {
        let begun = Instant::now();
        handshakes.spawn(async move { Ok((TcpStream::connect(address).await?, begun.elapsed())) });
        tokio::select! {
            Some(outcome) = handshakes.join_next() => return outcome?,
            () = tokio::time::sleep(NEXT_HANDSHAKE_DELAY), if probes_often => {}
        }
    }
}

/// Waits for a connection until the dial's deadline.
pub(crate) async fn connect_until<T>(
    dial: &Dial,
    connect: impl Future<Output = io::Result<T>>,
) -> Result<T> {
    let server = &dial.name;
    match tokio::time::timeout_at(dial.deadline.to_tokio_instant(), connect).await {
        Ok(result) => result
            .map_err(|error| Error::unavailable(format!("{server} can't be reached: {error}"))),
        Err(_) => {
            Err(Error::unavailable(format!("{server} did not accept the connection in time")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_families_are_interleaved() {
        let addresses = |text: &str| -> Vec<SocketAddr> {
            text.split(' ').map(|address| address.parse().unwrap()).collect()
        };
        let found = addresses("[::1]:1 [::2]:1 [::3]:1 1.0.0.1:1");
        assert_eq!(interleave_families(&found), addresses("[::1]:1 1.0.0.1:1 [::2]:1 [::3]:1"));
        assert_eq!(interleave_families(&[]), []);
    }

    #[test]
    fn skipped_addresses_are_tried_last() {
        let [a, b, c] = [1, 2, 3].map(|host| SocketAddr::from(([127, 0, 8, host], 1)));
        assert_eq!(in_order(&[a, b, c], 1), [b, c, a]);
        assert_eq!((in_order(&[a], 2), in_order(&[], 1)), (vec![a], vec![]));
    }

    /// Returns the address of a listener whose backlog is full, so that the kernel drops further
    /// connection requests, and the sockets that keep it so.
    async fn listen_without_answering() -> (SocketAddr, impl Sized) {
        let full =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
        full.bind(&any.into()).unwrap();
        full.listen(0).unwrap();
        let swallows = full.local_addr().unwrap().as_socket().unwrap();
        let mut filling = Vec::new();
        while let Ok(Ok(stream)) =
            tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(swallows)).await
        {
            filling.push(stream);
        }
        (swallows, (full, filling))
    }

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_block_the_next() {
        let (swallows, _sockets) = listen_without_answering().await;
        let answers = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let here = answers.local_addr().unwrap();
        let connecting = connect_to_first(vec![swallows, here], false);
        let connected = tokio::time::timeout(crate::HANG_LIMIT, connecting).await;
        assert_eq!(connected.unwrap().unwrap().0.peer_addr().unwrap(), here);
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn only_a_connection_that_asks_for_it_is_probed_each_second() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for (probes_often, expected) in [(true, (1, 1, 60)), (false, (30, 10, 3))] {
            let to = crate::protocol::Address::Host(("127.0.0.1".to_owned(), port));
            let deadline = crate::base::clock::Moment::now() + crate::HANG_LIMIT;
            let dial =
                Dial { to, name: String::new(), tls: false, deadline, skip: 0, probes_often };
            let (stream, _) = open_tcp(&dial, "127.0.0.1", port).await.unwrap();
            let socket = SockRef::from(&stream);
            let idle = socket.tcp_keepalive_time().unwrap().as_secs();
            let interval = socket.tcp_keepalive_interval().unwrap().as_secs();
            assert!(socket.keepalive().unwrap());
            assert_eq!((idle, interval, socket.tcp_keepalive_retries().unwrap()), expected);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_silent_address_gets_further_handshakes_beside_the_first() {
        let (swallows, _sockets) = listen_without_answering().await;
        // In the kernel's table, the state follows the remote port, and 02 is `SYN_SENT`.
        let unanswered = format!(":{:04X} 02 ", swallows.port());
        let wait_for_handshakes = async |is_reached: fn(usize) -> bool| {
            let table = || std::fs::read_to_string("/proc/net/tcp").unwrap();
            while !is_reached(table().matches(&unanswered).count()) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let steps = async {
            tokio::select! {
                outcome = connect_to_first(vec![swallows], true) => panic!("{outcome:?}"),
                () = wait_for_handshakes(|count| count >= 3) => {}
            }
            wait_for_handshakes(|count| count == 0).await;
        };
        tokio::time::timeout(crate::HANG_LIMIT, steps).await.unwrap();
    }
}
