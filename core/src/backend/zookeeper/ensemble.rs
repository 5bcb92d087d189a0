//! The servers of an ensemble, and how to reach them.

use std::fmt;

use super::protocol::Others;
use crate::backend::net::{self, Stream, tls};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::tls::TlsOptions;
use crate::base::url::{Access, ZooKeeperUrl};

/// What a URL and the options say of an ensemble.
#[derive(Debug)]
pub(crate) struct Ensemble {
    pub(super) url: ZooKeeperUrl,
    /// The TLS settings for each server, as each has a name of its own.
    tls: Vec<tls::Settings>,
    /// Whether the client only looks, and so writes no node.
    pub(super) is_observed: bool,
}

/// Shows the URL to people, without the password.
impl fmt::Display for Ensemble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

/// A server of the ensemble, as errors name it.
struct Name<'a>(&'a (String, u16));

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ZooKeeper {}:{}", self.0.0, self.0.1)
    }
}

impl Ensemble {
    /// Makes an ensemble, and reads the files that the TLS options name.
    pub(crate) fn new(url: ZooKeeperUrl, options: &ClientOptions) -> Result<Self> {
        let asked = options.tls.clone().merge(url.tls.clone())?;
        let mut tls = Vec::new();
        if url.encrypted {
            for (host, _) in &url.hosts {
                tls.push(tls::Settings::new(&asked, host)?);
            }
        } else if asked != TlsOptions::default() {
            return Err(Error::invalid(
                format!("TLS options are given, but {url} does not use TLS"),
                "write zookeeper+tls://, or leave the options out",
            ));
        }
        if asked.danger_accept_invalid_certs == Some(true) {
            tracing::warn!(
                "danger_accept_invalid_certs is set: any server that answers for {url} is trusted, \
                 and can read the password"
            );
        }
        Ok(Self { url, tls, is_observed: options.is_observer })
    }

    /// What other users may do with our nodes.
    pub(super) fn others(&self) -> Others {
        match self.url.access {
            Access::Open => Others::Everything,
            Access::Creator => Others::Nothing,
        }
    }

    /// How many servers the ensemble has.
    pub(super) fn size(&self) -> usize {
        self.url.hosts.len()
    }

    /// Opens a connection to one of the servers; called on the engine.
    pub(super) async fn open(&self, number: usize, deadline: Moment) -> Result<Stream> {
        let address = &self.url.hosts[number];
        let (host, port) = address;
        net::open(&Name(address), self.tls.get(number), (host, *port), deadline).await
    }

    /// The error of a server that takes connections and closes them again.
    pub(super) fn closed_by(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Unavailable,
            format!("{} closed the connection without an answer", Name(&self.url.hosts[number])),
            "check that this is its client port (with TLS: zookeeper+tls://), that a majority of \
             the ensemble runs, and that maxClientCnxns is high enough",
        )
    }

    /// The error of a server that does not answer.
    pub(super) fn silent(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Unavailable,
            format!("{} did not answer in time", Name(&self.url.hosts[number])),
            "check that it runs, and that this is its client port (usually 2181)",
        )
    }

    /// The error of a server that is not a `ZooKeeper`.
    pub(super) fn garbled(&self, number: usize) -> Error {
        Error::new(
            ErrorKind::Backend,
            format!("{} does not answer like a ZooKeeper", Name(&self.url.hosts[number])),
            "check the URL's host and port (usually 2181)",
        )
    }
}
