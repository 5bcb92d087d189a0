//! Chooses the protocol that a URL names, for any driver.

use std::fmt;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

#[cfg(feature = "kubernetes")]
use super::kubernetes::{self, Cluster};
use super::lane::LaneSource;
#[cfg(any(feature = "memory", not(target_family = "wasm")))]
use super::memory::{MemoryProtocol, Stores};
#[cfg(feature = "postgres")]
use super::postgres::{self, Database};
use super::redis::client::{Config, RedisProtocol};
use super::{
    Capabilities, ConnectionId, Event, Input, Protocol, Request, RequestId, Restorables,
    ServerStatus,
};
#[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
use super::{tasks::Tasks, zookeeper};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::ids::ServerId;
use crate::base::options::ClientOptions;
use crate::base::platform::Platform;
use crate::base::tls::TlsOptions;
use crate::base::tls::policy::{HostTls, TlsPolicy};
#[cfg(any(feature = "memory", not(target_family = "wasm")))]
use crate::base::url::{EmbeddedUrl, Location};
use crate::base::url::{RedisUrl, Url};

/// Makes the protocols of one client: at first use, and again after a fork.
#[derive(Clone, Debug)]
pub(crate) enum Factory {
    /// The URL, and the TLS options merged from the URL and the client's options.
    Redis(Arc<(RedisUrl, Option<TlsOptions>)>),
    #[cfg(feature = "postgres")]
    Postgres(Arc<Database>),
    #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
    ZooKeeper(Arc<zookeeper::Ensemble>),
    #[cfg(feature = "kubernetes")]
    Kubernetes(Arc<Cluster>),
    /// The name of the store.
    #[cfg(any(feature = "memory", not(target_family = "wasm")))]
    Memory(String),
}

/// The platform services that a driver provides to the protocols.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resources {
    pub(crate) platform: Platform,
    /// Returns the time since 1970.
    pub(crate) unix_time: fn() -> Duration,
    /// Returns the `memory:` stores of this process. New ones get the given clock.
    #[cfg(any(feature = "memory", not(target_family = "wasm")))]
    pub(crate) stores: fn(fn() -> Duration) -> Arc<Stores>,
}

/// Any protocol. Redis's is not boxed: the model checker has to clone it, and a WebAssembly module
/// without other backends can then drop the methods that it never calls.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a client has only one")]
pub(crate) enum AnyProtocol {
    Redis(RedisProtocol),
    Other(Box<dyn Protocol>),
}

impl Factory {
    /// Checks a URL against the options, and reads libpq's settings. Nothing is opened.
    ///
    /// # Errors
    ///
    /// `Unsupported` for a `file:`, which is no protocol, and for a backend that was left out.
    pub(crate) fn new(url: Url, options: &ClientOptions, resources: &Resources) -> Result<Self> {
        // `resources` is unused in a build without the optional backends.
        let _ = resources;
        Ok(match url {
            Url::Redis(url) => {
                if options.credentials.is_none() {
                    url.require_password()?;
                }
                let tls = url.tls_options(&options.tls)?.map(|(tls, _)| tls);
                Self::Redis(Arc::new((url, tls)))
            }
            #[cfg(feature = "postgres")]
            Url::Postgres(url) => {
                Self::Postgres(Arc::new(Database::new(*url, options, resources.platform)?))
            }
            #[cfg(not(any(feature = "postgres", target_family = "wasm")))]
            Url::Postgres(_) => {
                return Err(crate::base::error::Error::new(
                    crate::base::error::ErrorKind::Unsupported,
                    "this URL names a PostgreSQL, but fencelock was built without its client",
                    "enable the feature `postgres` of the crate fencelock, which \
                     `default-features = false` turns off",
                ));
            }
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Url::ZooKeeper(url) => {
                options.refuse_credentials("ZooKeeper")?;
                let ensemble = zookeeper::Ensemble::new(url, options, resources.unix_time)?;
                Self::ZooKeeper(Arc::new(ensemble))
            }
            #[cfg(feature = "kubernetes")]
            Url::Kubernetes(url) => {
                Self::Kubernetes(Arc::new(Cluster::new(url, options, resources.platform)?))
            }
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Url::Embedded(url) => {
                EmbeddedUrl::check_tls(&options.tls)?;
                options.refuse_credentials("a store without a server")?;
                match url.location {
                    Location::Memory(name) => Self::Memory(name),
                    Location::File(_) => {
                        return Err(crate::base::url::unsupported_in_wasm("files"));
                    }
                }
            }
        })
    }

    /// Makes the protocol of the client with this id. It connects at its first request.
    ///
    /// `waker` is woken when the protocol has an event that no input of its driver has caused.
    pub(crate) fn protocol(
        &self,
        options: &ClientOptions,
        client: String,
        waker: Waker,
        resources: &Resources,
    ) -> AnyProtocol {
        #[cfg(not(any(feature = "memory", not(target_family = "wasm"))))]
        drop(waker);
        match self {
            Self::Redis(server) => {
                let config =
                    Config::new(server.0.clone(), options, client, resources.platform.read);
                AnyProtocol::Redis(RedisProtocol::new(config))
            }
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => {
                AnyProtocol::Other(postgres::protocol(database.clone(), options))
            }
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(ensemble) => {
                let service = zookeeper::EnsembleClient::new(ensemble.clone(), options);
                AnyProtocol::Other(Box::new(Tasks::new(service)))
            }
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(cluster) => {
                AnyProtocol::Other(kubernetes::protocol(cluster.clone(), options))
            }
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Memory(name) => {
                let stores = (resources.stores)(resources.unix_time);
                let protocol = MemoryProtocol::new(stores, name, options, client, waker);
                AnyProtocol::Other(Box::new(protocol))
            }
        }
    }

    /// Returns the TLS settings for a WebAssembly host's handshakes; `None` without TLS.
    pub(crate) fn host_tls(&self, platform: &Platform) -> Result<Option<HostTls>> {
        let options = match self {
            Self::Redis(server) => server.1.as_ref(),
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => return database.host_tls(),
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(ensemble) => ensemble.tls(),
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(cluster) => cluster.tls(),
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Memory(_) => None,
        };
        options.map(|options| TlsPolicy::of(options.clone()).for_host(platform)).transpose()
    }

    /// Whether the locks are in the memory of this process.
    pub(crate) fn is_in_process(&self) -> bool {
        match self {
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Memory(_) => true,
            _ => false,
        }
    }
}

/// Formats the URL without its password.
impl fmt::Display for Factory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Redis(server) => server.0.fmt(f),
            #[cfg(feature = "postgres")]
            Self::Postgres(database) => database.fmt(f),
            #[cfg(any(feature = "zookeeper", not(target_family = "wasm")))]
            Self::ZooKeeper(ensemble) => ensemble.fmt(f),
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(cluster) => cluster.fmt(f),
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            Self::Memory(name) => write!(f, "memory:{name}"),
        }
    }
}

/// Forwards a method of [`Protocol`] to the variant.
macro_rules! forward {
    ($self:ident . $method:ident ( $($argument:expr),* )) => {
        match $self {
            Self::Redis(protocol) => protocol.$method($($argument),*),
            Self::Other(protocol) => protocol.$method($($argument),*),
        }
    };
}

impl Protocol for AnyProtocol {
    fn capabilities(&self) -> Capabilities {
        forward!(self.capabilities())
    }

    fn submit(&mut self, id: RequestId, request: Request, deadline: Moment, now: Moment) {
        forward!(self.submit(id, request, deadline, now));
    }

    fn cancel(&mut self, id: RequestId, now: Moment) {
        forward!(self.cancel(id, now));
    }

    fn handle(&mut self, input: Input<'_>, now: Moment) {
        forward!(self.handle(input, now));
    }

    fn poll_event(&mut self, now: Moment) -> Option<Event> {
        forward!(self.poll_event(now))
    }

    fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        forward!(self.poll_transmit(out))
    }

    fn poll_timeout(&self) -> Moment {
        forward!(self.poll_timeout())
    }

    fn note_restorables(&mut self, restorables: Restorables) {
        forward!(self.note_restorables(restorables));
    }

    fn note_leases(&mut self, locks: &mut dyn Iterator<Item = &str>, now: Moment) {
        forward!(self.note_leases(locks, now));
    }

    fn status(&self, lock: &str) -> ServerStatus {
        forward!(self.status(lock))
    }

    fn allows_spare(&self, server: ServerId) -> bool {
        forward!(self.allows_spare(server))
    }

    fn batches_renewal(&self, claim: &super::Claim) -> bool {
        forward!(self.batches_renewal(claim))
    }

    fn shares_request(&self, lock: &str, other: &str) -> bool {
        forward!(self.shares_request(lock, other))
    }

    fn batches_release(&self, claim: &super::Claim) -> bool {
        forward!(self.batches_release(claim))
    }

    fn database(&self) -> Option<super::Database> {
        forward!(self.database())
    }

    fn lanes(&mut self) -> Option<&mut dyn LaneSource> {
        forward!(self.lanes())
    }
}
