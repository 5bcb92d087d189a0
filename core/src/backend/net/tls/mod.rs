//! TLS over TCP, by rustls, which only this folder uses. Without the feature `tls`,
//! `without_tls.rs` takes its place.

mod given;
mod handshake;
#[cfg(feature = "postgres")]
mod libpq;
mod pem;
mod settings;
mod unsignalled;
mod verifier;
mod x509;

use std::io::{self, Read, Write};
use std::time::Duration;

use rustls::ClientConnection;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

#[cfg(feature = "postgres")]
pub(in crate::backend) use self::libpq::{LibpqOptions, ListFiles, Shown, Trust, upgrade};
pub(in crate::backend) use self::settings::Settings;
use self::unsignalled::Unsignalled;
use super::tcp::{ShownServer, open_tcp};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::tls::handshake::silent;
use crate::process::descriptor::{AsFd, BorrowedFd};

/// A socket with a TLS session over it.
#[derive(Debug)]
pub(in crate::backend) struct TlsSocket {
    session: ClientConnection,
    stream: Unsignalled,
}

/// Opens a connection, and shakes hands. If the connection is cut during the handshake, this tries
/// once more: a plain connection would be open by then, and what is cut later is repeated. Also
/// returns how long TCP took.
pub(in crate::backend) async fn open(
    server: ShownServer<'_>,
    settings: &Settings,
    host: &str,
    port: u16,
    deadline: Moment,
) -> Result<(TlsStream<TcpStream>, Duration)> {
    let mut again = true;
    loop {
        let (stream, time) = open_tcp(server, host, port, deadline).await?;
        let shaking =
            TlsConnector::from(settings.config.clone()).connect(settings.name.clone(), stream);
        match tokio::time::timeout_at(deadline.for_timer(), shaking).await {
            Ok(Err(error)) if again && handshake::was_cut(&error) => again = false,
            Ok(Err(error)) => return Err(handshake::failed(server, settings, &error)),
            Ok(Ok(opened)) => return Ok((opened, time)),
            Err(_) => return Err(silent(server)),
        }
    }
}

/// As [`open`], for a caller that moves the bytes itself.
pub(in crate::backend) async fn open_socket(
    server: ShownServer<'_>,
    settings: &Settings,
    host: &str,
    port: u16,
    deadline: Moment,
) -> Result<(TlsSocket, Duration)> {
    let (opened, time) = open(server, settings, host, port, deadline).await?;
    let (stream, session) = opened.into_inner();
    let stream = stream.into_std().map_err(|error| handshake::failed(server, settings, &error))?;
    Ok((TlsSocket { session, stream: Unsignalled(stream) }, time))
}

impl AsFd for TlsSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.0.as_fd()
    }
}

impl TlsSocket {
    /// Whether there are decrypted bytes that were not read yet. The socket does not show them.
    pub(in crate::backend) fn has_read_ahead(&self) -> bool {
        !self.session.wants_read()
    }

    /// Whether there are encrypted bytes that the socket has not taken yet.
    pub(in crate::backend) fn is_behind(&self) -> bool {
        self.session.wants_write()
    }

    pub(in crate::backend) fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.session.reader().read(buf) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            // At the end of the stream, the next look at the reader says so.
            self.session.read_tls(&mut self.stream)?;
            if let Err(error) = self.session.process_new_packets() {
                // This tells the server why, if it still listens.
                let _ = self.seal();
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
        }
    }

    pub(in crate::backend) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The rest of earlier bytes goes first, as the session takes only so much.
        self.seal()?;
        let taken = self.session.writer().write(bytes)?;
        match self.seal() {
            // The session has taken the bytes. An empty write later sends the rest of them.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(taken),
            sealed => sealed.map(|()| taken),
        }
    }

    /// Writes the encrypted bytes to the socket.
    pub(in crate::backend) fn seal(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}
