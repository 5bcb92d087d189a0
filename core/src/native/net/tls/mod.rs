//! TLS over TCP, by rustls, which only this folder uses. Without the feature `tls`,
//! `without_tls.rs` takes its place.

mod handshake;
mod identity;
mod no_sigpipe;
mod pem;
mod rotating;
mod settings;
mod trust;
mod upgrade;
mod verifier;
mod x509;

use std::io::{self, Read, Write};
use std::time::Duration;

use rustls::ClientConnection;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use self::no_sigpipe::NoSigpipeStream;
pub(crate) use self::settings::Settings;
#[cfg(all(feature = "model", feature = "postgres"))]
pub(crate) use self::trust::offline;
pub(crate) use self::upgrade::upgrade;
use super::silent_addresses::FirstAnswer;
use super::tcp::open_tcp;
use crate::base::error::Result;
use crate::base::tls::handshake::silent;
use crate::process::descriptor::{AsFd, BorrowedFd};
use crate::protocol::{Dial, Failure};

/// A socket with a TLS session over it.
#[derive(Debug)]
pub(crate) struct TlsSocket {
    session: ClientConnection,
    stream: NoSigpipeStream,
}

/// Opens a connection and performs the TLS handshake. Also returns how long the TCP connect took.
///
/// Retries once if the connection is cut during the handshake: a plain connection would be open by
/// then, and its requests would be retried after a cut.
pub(crate) async fn open(
    dial: &Dial,
    settings: &Settings,
    host: &str,
    port: u16,
) -> Result<(TlsStream<TcpStream>, Duration), Failure> {
    let mut may_retry = true;
    loop {
        let (stream, time) = open_tcp(dial, host, port).await.map_err(Failure::Unreachable)?;
        let mut answer = FirstAnswer::expect_from(stream.peer_addr().ok());
        let connecting =
            TlsConnector::from(settings.config.clone()).connect(settings.name.clone(), stream);
        match tokio::time::timeout_at(dial.deadline.to_tokio_instant(), connecting).await {
            Ok(Err(error)) if may_retry && handshake::is_transport_failure(&error) => {
                may_retry = false;
            }
            Ok(Err(error)) => {
                return Err(Failure::Tls(handshake::failed(&dial.name, settings, &error)));
            }
            Ok(Ok(opened)) => {
                answer.mark_received();
                return Ok((opened, time));
            }
            Err(_) => return Err(Failure::Tls(silent(&dial.name))),
        }
    }
}

/// Detaches a connection from Tokio, for a caller that does the I/O itself.
pub(crate) fn into_socket(stream: TlsStream<TcpStream>) -> io::Result<TlsSocket> {
    let (stream, session) = stream.into_inner();
    Ok(TlsSocket { session, stream: NoSigpipeStream(stream.into_std()?) })
}

impl AsFd for TlsSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.0.as_fd()
    }
}

impl TlsSocket {
    /// Whether there are unread decrypted bytes, which polling the socket would not reveal.
    pub(crate) fn has_read_ahead(&self) -> bool {
        !self.session.wants_read()
    }

    /// Whether there are encrypted bytes that are still to be written to the socket.
    pub(crate) fn has_unsent_bytes(&self) -> bool {
        self.session.wants_write()
    }

    pub(crate) fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.session.reader().read(buf) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            // If the stream has ended, the next call of the reader reports that.
            self.session.read_tls(&mut self.stream)?;
            if let Err(error) = self.session.process_new_packets() {
                // Try to send the alert that rustls has queued for the server.
                let _ = self.flush_records();
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Flush earlier bytes first, as the session's buffer is limited.
        self.flush_records()?;
        let taken = self.session.writer().write(bytes)?;
        match self.flush_records() {
            // The session has buffered the bytes. A later write, even an empty one, sends the rest.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(taken),
            flushed => flushed.map(|()| taken),
        }
    }

    /// Writes the encrypted bytes to the socket.
    pub(crate) fn flush_records(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}

/// The TCP connection that carries `stream`.
pub(crate) fn tcp_stream(stream: &TlsStream<TcpStream>) -> &TcpStream {
    stream.get_ref().0
}
