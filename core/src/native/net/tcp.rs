//! Opens TCP connections.

use std::fmt::Display;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::silent_addresses;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::process::threads::spawn_thread;
use crate::protocol::Endpoints;

/// The idle time before TCP keepalive probes start. A peer that vanished without closing the
/// connection is detected after another 30 s.
const KEEPALIVE: Duration = Duration::from_secs(30);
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
/// The first `skip` addresses of the host are tried last.
pub(crate) async fn open_tcp(
    server: ServerLabel<'_>,
    host: &str,
    port: u16,
    skip: usize,
    deadline: Moment,
) -> Result<(TcpStream, Duration)> {
    let connect = async {
        let addresses = if let Ok(ip) = host.parse::<std::net::IpAddr>() {
            vec![SocketAddr::new(ip, port)]
        } else {
            resolve(host, port).await?
        };
        let (stream, time) = connect_to_first(in_order(&addresses, skip)).await?;
        // Commands are small and waited for: Nagle's algorithm would hold them back.
        stream.set_nodelay(true)?;
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE);
        #[cfg(unix)]
        let keepalive = keepalive.with_interval(Duration::from_secs(10)).with_retries(3);
        // Windows always sends ten keepalive probes; its older versions refuse to set the count.
        #[cfg(windows)]
        let keepalive = keepalive.with_interval(Duration::from_secs(3));
        socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
        Ok((stream, time))
    };
    connect_until(server, deadline, connect).await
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
        addresses.iter().copied().partition(|address| address.is_ipv6() == first);
    let mut interleaved = Vec::with_capacity(addresses.len());
    (same, other) = (same.into_iter().rev().collect(), other.into_iter().rev().collect());
    while interleaved.len() < addresses.len() {
        interleaved.extend(same.pop());
        interleaved.extend(other.pop());
    }
    interleaved
}

/// Connects to one of the addresses, and returns how long that took. Each attempt starts shortly
/// after the previous one, or when that has failed, and the first to succeed wins (RFC 8305).
/// Otherwise, an address that drops packets would block the others.
async fn connect_to_first(addresses: Vec<SocketAddr>) -> io::Result<(TcpStream, Duration)> {
    let mut addresses = addresses.into_iter();
    let mut tries = JoinSet::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    loop {
        if let Some(address) = addresses.next() {
            tries.spawn(async move {
                let begun = Instant::now();
                Ok::<_, io::Error>((TcpStream::connect(address).await?, begun.elapsed()))
            });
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

/// Waits for a connection until the deadline.
pub(crate) async fn connect_until<T>(
    server: ServerLabel<'_>,
    deadline: Moment,
    connect: impl Future<Output = io::Result<T>>,
) -> Result<T> {
    match tokio::time::timeout_at(deadline.to_tokio_instant(), connect).await {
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

    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_block_the_next() {
        // Fill the listener's backlog, so that the kernel drops further connection requests.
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
        let answers = tokio::net::TcpListener::bind(any).await.unwrap();
        let here = answers.local_addr().unwrap();
        let connecting = connect_to_first(vec![swallows, here]);
        let connected = tokio::time::timeout(crate::HANG_LIMIT, connecting).await;
        assert_eq!(connected.unwrap().unwrap().0.peer_addr().unwrap(), here);
    }
}
