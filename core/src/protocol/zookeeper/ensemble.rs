//! The servers of an ensemble, and how to reach them.

use std::fmt;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::{TRUST_TARGET, log};
use crate::base::options::ClientOptions;
use crate::base::tls::TlsOptions;
use crate::base::url::{Host, ZooKeeperUrl};
use crate::protocol::{Address, Dial};

/// An ensemble's settings, merged from the URL and the client's options.
#[derive(Debug)]
pub(crate) struct Ensemble {
    pub(super) url: ZooKeeperUrl,
    /// The TLS options merged from the URL and the client's options; `None` without TLS.
    tls: Option<TlsOptions>,
    /// Reads the host's time since 1970, for fences and for the ages of nodes. No lease depends on
    /// it.
    pub(super) unix_time: fn() -> Duration,
    /// Whether the client is an observer, which writes no nodes.
    pub(super) is_observer: bool,
}

/// Formats the URL without its password.
impl fmt::Display for Ensemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

/// Formats a server's address for error messages.
struct Name<'a>(&'a (String, u16));

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ZooKeeper {}:{}", self.0.0, self.0.1)
    }
}

impl Ensemble {
    /// Checks a URL against the client's options. `unix_time` returns the time since 1970.
    pub(crate) fn new(
        url: ZooKeeperUrl,
        options: &ClientOptions,
        unix_time: fn() -> Duration,
    ) -> Result<Self> {
        let asked = options.tls.clone().merge(url.tls.clone())?;
        if !url.encrypted && asked != TlsOptions::default() {
            return Err(Error::invalid(
                format!("TLS options are given, but {url} does not use TLS"),
                "write zookeeper+tls://, or leave the options out",
            ));
        }
        if asked.danger_accept_invalid_certs == Some(true) {
            log!(
                warn,
                target: TRUST_TARGET,
                "danger_accept_invalid_certs is set: any server that answers for {url} is trusted, \
                 and can read the password"
            );
        }
        let tls = url.encrypted.then_some(asked);
        Ok(Self { url, tls, unix_time, is_observer: options.is_observer })
    }

    /// The options for the driver's TLS handshakes; `None` without TLS.
    pub(crate) fn tls(&self) -> Option<&TlsOptions> {
        self.tls.as_ref()
    }

    pub(crate) fn hosts(&self) -> &[Host] {
        &self.url.hosts
    }

    /// How many servers the ensemble has.
    pub(super) fn size(&self) -> usize {
        self.url.hosts.len()
    }

    /// Whether the URL has a single name, which may have an address for each server.
    pub(super) fn is_one_name(&self) -> bool {
        matches!(&self.url.hosts[..], [(name, _)] if name.parse::<std::net::IpAddr>().is_err())
    }

    /// Describes a connection to one of the servers.
    pub(super) fn dial(&self, number: usize, skip: usize, deadline: Moment) -> Dial {
        let host = &self.url.hosts[number];
        let (to, name) = (Address::Host(host.clone()), Name(host).to_string());
        Dial { to, name, tls: self.tls.is_some(), deadline, skip, probes_often: false }
    }

    /// The error for a server that accepts connections and closes them without a reply.
    pub(super) fn closed_without_reply_error(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Unavailable,
            format!("{} closed the connection without an answer", Name(&self.url.hosts[number])),
            "check that this is its client port (with TLS: zookeeper+tls://), that a majority of \
             the ensemble runs, and that maxClientCnxns is high enough",
        )
    }

    /// The error of a server that does not reply.
    pub(super) fn silent(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Unavailable,
            format!("{} did not answer in time", Name(&self.url.hosts[number])),
            "check that it runs, and that this is its client port (usually 2181)",
        )
    }

    /// The error for a server that does not speak `ZooKeeper`'s protocol.
    pub(super) fn garbled(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Backend,
            format!("{} does not answer like a ZooKeeper", Name(&self.url.hosts[number])),
            "check the URL's host and port (usually 2181)",
        )
    }
}
