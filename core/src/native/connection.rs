//! One of the engine's shared connections: connects, reads and writes without blocking.

use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::credentials::Refresher;
use super::net::silent_addresses::FirstAnswer;
use super::net::tcp::{connect_until, endpoints, open_tcp};
use super::net::{Stream, tls, unix};
use crate::base::Boxed;
use crate::base::error::Error;
use crate::base::tls::TlsOptions;
#[cfg(feature = "postgres")]
use crate::base::tls::policy::TlsPolicy;
use crate::base::url::Host;
use crate::protocol::{Address, Dial, Endpoints, Failure, Handshake};

/// Opens the connections of one client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialer {
    pub(crate) tls: Option<Arc<tls::Settings>>,
    pub(crate) credentials: Option<Arc<Refresher>>,
}

impl Dialer {
    /// Loads the files that the TLS options name, and checks that each host is a valid server name.
    pub(crate) fn for_hosts(options: Option<&TlsOptions>, hosts: &[Host]) -> Result<Self, Error> {
        let mut dialer = Self::default();
        if let (Some(options), [(first, _), others @ ..]) = (options, hosts) {
            let settings = dialer.tls.insert(Arc::new(tls::Settings::new(options, first)?));
            others.iter().try_for_each(|(host, _)| settings.for_host(host).map(drop))?;
        }
        Ok(dialer)
    }

    /// Loads the files that the policy names, and checks that each host is a valid server name.
    #[cfg(feature = "postgres")]
    pub(crate) fn with_policy(policy: Option<&TlsPolicy>, hosts: &[&str]) -> Result<Self, Error> {
        let (Some(policy), [first, others @ ..]) = (policy, hosts) else {
            return Ok(Self::default());
        };
        let settings = tls::Settings::with_policy(policy, first)?;
        others.iter().try_for_each(|host| settings.for_host(host).map(drop))?;
        Ok(Self { tls: Some(Arc::new(settings)), ..Self::default() })
    }

    /// The TLS settings for a connection to this host, if the connection has TLS.
    pub(super) fn tls_for(
        &self,
        dial: &Dial,
        host: &str,
    ) -> Result<Option<tls::Settings>, Failure> {
        let settings = self.tls.as_ref().filter(|_| dial.tls);
        settings.map(|settings| settings.for_host(host)).transpose().map_err(Failure::Tls)
    }

    /// Gets current credentials for the login on a new connection, if the client has a function.
    pub(super) async fn refresh_credentials(&self, dial: &Dial) {
        if let Some(credentials) = &self.credentials {
            credentials.refresh(dial.deadline).await;
        }
    }

    async fn open(self, dial: Dial) -> Result<Opened, Failure> {
        self.refresh_credentials(&dial).await;
        let (host, port) = match &dial.to {
            Address::Host(host) => host,
            Address::Socket(path) => {
                let stream = connect_until(&dial, unix::connect(path.as_ref())).await;
                let stream = stream.map_err(Failure::Unreachable)?;
                let peer = unix::peer_id(&stream);
                return Ok(Opened { stream: Stream::new(stream), endpoints: None, peer });
            }
        };
        if let Some(settings) = self.tls_for(&dial, host)? {
            let (stream, _) = tls::open(&dial, &settings, host, *port).await?;
            let endpoints = endpoints(tls::tcp_stream(&stream));
            return Ok(Opened { stream: Stream::new(stream), endpoints, peer: None });
        }
        let (stream, _) = open_tcp(&dial, host, *port).await.map_err(Failure::Unreachable)?;
        let endpoints = endpoints(&stream);
        Ok(Opened { stream: Stream::new(stream), endpoints, peer: None })
    }

    /// Classifies an I/O error on an open connection.
    pub(super) fn diagnose(&self, error: &io::Error) -> Failure {
        match self.tls.as_ref().and_then(|tls| tls.denied(error)) {
            Some(denied) => Failure::Tls(denied),
            None => Failure::Broken(error.to_string()),
        }
    }
}

pub(super) struct Connection {
    state: State,
    /// The server's name in error messages.
    name: String,
    /// The id of the user at the other end of a Unix socket.
    peer: Option<u32>,
    first_answer: FirstAnswer,
    /// The bytes that are still to be written to the socket.
    pub(super) output: Vec<u8>,
}

struct Opened {
    stream: Stream,
    endpoints: Option<Endpoints>,
    peer: Option<u32>,
}

enum State {
    Opening(Boxed<'static, Result<Opened, Failure>>),
    StartingTls(Boxed<'static, Result<(Stream, Handshake), Failure>>),
    Open(Stream),
}

/// What has happened on a connection.
pub(super) enum Progress<'a> {
    Connected(Option<Endpoints>),
    TlsStarted(Handshake),
    Received(ReadBuf<'a>),
    Broken(Failure),
}

impl Connection {
    pub(super) fn open(dialer: &Dialer, dial: Dial) -> Self {
        let name = dial.name.clone();
        let state = State::Opening(Box::pin(dialer.clone().open(dial)));
        Self { state, name, peer: None, first_answer: FirstAnswer::default(), output: Vec::new() }
    }

    /// Begins a TLS handshake with the host of this name.
    pub(super) fn start_tls(self, dialer: &Dialer, host: String) -> Self {
        let (state, settings, name) = (self.state, dialer.tls.clone(), self.name.clone());
        let handshake = async move {
            let (State::Open(stream), Some(settings)) = (state, settings) else {
                let what = format!("the connection to {name} is not ready for TLS");
                return Err(Failure::Tls(Error::unavailable(what)));
            };
            tls::upgrade(&name, &settings.for_host(&host).map_err(Failure::Tls)?, stream).await
        };
        Self { state: State::StartingTls(Box::pin(handshake)), ..self }
    }

    /// The name of the user at the other end of a Unix socket.
    pub(super) fn peer_user(&self) -> Option<String> {
        self.peer.and_then(unix::user_name)
    }

    /// Waits until the connection is open, has received bytes, or has broken.
    pub(super) fn poll_progress<'a>(
        &mut self,
        cx: &mut Context<'_>,
        dialer: &Dialer,
        buffer: &'a mut [MaybeUninit<u8>],
    ) -> Poll<Progress<'a>> {
        let stream = match &mut self.state {
            State::Open(stream) => stream,
            State::Opening(opening) => {
                return Poll::Ready(match ready!(opening.as_mut().poll(cx)) {
                    Ok(Opened { stream, endpoints, peer }) => {
                        self.first_answer =
                            FirstAnswer::expect_from(endpoints.map(|ends| ends.remote));
                        (self.state, self.peer) = (State::Open(stream), peer);
                        Progress::Connected(endpoints)
                    }
                    Err(failure) => Progress::Broken(failure),
                });
            }
            State::StartingTls(handshake) => {
                return Poll::Ready(match ready!(handshake.as_mut().poll(cx)) {
                    Ok((stream, handshake)) => {
                        self.state = State::Open(stream);
                        Progress::TlsStarted(handshake)
                    }
                    Err(failure) => Progress::Broken(failure),
                });
            }
        };
        let mut read = ReadBuf::uninit(buffer);
        Poll::Ready(match ready!(Pin::new(&mut stream.bytes).poll_read(cx, &mut read)) {
            Err(error) => Progress::Broken(dialer.diagnose(&error)),
            Ok(()) if read.filled().is_empty() => {
                Progress::Broken(Failure::Broken("the server closed it".to_owned()))
            }
            Ok(()) => {
                self.first_answer.mark_received();
                Progress::Received(read)
            }
        })
    }

    /// Makes the connection's close discard the bytes that the server has not received.
    pub(super) fn reset_on_close(&self) {
        if let State::Open(stream) = &self.state {
            stream.reset_on_close();
        }
    }

    /// Writes as much of the output as the socket accepts.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let State::Open(stream) = &mut self.state else { return Poll::Pending };
        let mut stream = Pin::new(&mut stream.bytes);
        while !self.output.is_empty() {
            match ready!(stream.as_mut().poll_write(cx, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.output.drain(..written)),
            }
        }
        stream.poll_flush(cx)
    }
}
