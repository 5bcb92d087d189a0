//! One interface to the three ways in which a request reaches Redis.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fencelock::portable::{Event, LockSettings};
use fencelock::{ClientOptions, Result, blocking};
use tokio::runtime::Runtime;

use super::host::Host;
use crate::common::{HANG_LIMIT, LONG_TTL, Stage, eventually};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
});

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// The native client, on the calling thread's connection.
    Blocking,
    /// The native client, on an event loop's connection.
    Tokio,
    /// The client of the WebAssembly module.
    Portable,
}

pub(super) enum Client {
    Blocking(blocking::Client),
    Tokio(fencelock::Client),
    Portable(Arc<Host>),
}

pub(super) enum Lease {
    Blocking(blocking::Lease),
    Tokio(fencelock::Lease),
    Portable(Arc<Host>, u32),
}

impl Kind {
    pub(super) fn connect(self, url: &str) -> Result<Client> {
        self.connect_with(url, ClientOptions::new())
    }

    /// Connects, and takes locks until a native caller has its own connection.
    pub(super) fn connect_warm(self, stage: &Stage, url: &str) -> Client {
        let client = self.connect(url).unwrap();
        eventually("the caller has its own connection", || {
            client.acquire("warm", LONG_TTL).unwrap().release().unwrap();
            // Until then, the newest connection is the one with the subscription.
            let is_callers =
                |line: String| line.contains(" sub=0 ") && line.contains(" cmd=evalsha ");
            matches!(self, Self::Portable) || stage.connections().pop().is_some_and(is_callers)
        });
        client
    }

    pub(super) fn connect_with(self, url: &str, options: ClientOptions) -> Result<Client> {
        Ok(match self {
            Self::Blocking => Client::Blocking(blocking::Client::connect_with(url, options)?),
            Self::Tokio => {
                Client::Tokio(RUNTIME.block_on(fencelock::Client::connect_with(url, options))?)
            }
            Self::Portable => {
                let host = Host::new(url, options)?;
                host.call(fencelock::portable::Client::connect)?;
                Client::Portable(host)
            }
        })
    }
}

impl Client {
    /// Waits for the lock until the hang limit.
    pub(super) fn acquire(&self, name: &str, ttl: Duration) -> Result<Lease> {
        self.request(name, ttl, Some(HANG_LIMIT)).map(Option::unwrap)
    }

    pub(super) fn try_acquire(&self, name: &str, ttl: Duration) -> Result<Option<Lease>> {
        self.request(name, ttl, None)
    }

    fn request(&self, name: &str, ttl: Duration, wait: Option<Duration>) -> Result<Option<Lease>> {
        Ok(match self {
            Self::Blocking(client) => {
                let lock = client.lock(name).ttl(ttl);
                match wait {
                    Some(wait) => Some(lock.acquire_timeout(wait)?),
                    None => lock.try_acquire()?,
                }
                .map(Lease::Blocking)
            }
            Self::Tokio(client) => {
                let lock = client.lock(name).ttl(ttl);
                let lease = RUNTIME.block_on(async {
                    match wait {
                        Some(wait) => lock.acquire().timeout(wait).await.map(Some),
                        None => lock.try_acquire().await,
                    }
                });
                lease?.map(Lease::Tokio)
            }
            Self::Portable(host) => {
                let settings = LockSettings { ttl: Some(ttl), ..LockSettings::default() };
                let lock = Arc::new(host.run(|client, _| client.lock(name, &settings))?);
                let ended = host.call(|client, call, now| match wait {
                    Some(_) => client.acquire(call, &lock, wait, now),
                    None => client.try_acquire(call, &lock, None, now),
                });
                match ended? {
                    Event::Acquired { lease, .. } => Some(Lease::Portable(host.clone(), lease)),
                    _ => None,
                }
            }
        })
    }
}

impl Lease {
    pub(super) fn is_held(&self) -> bool {
        match self {
            Self::Blocking(lease) => lease.is_held(),
            Self::Tokio(lease) => lease.is_held(),
            Self::Portable(host, lease) => host.run(|client, now| client.is_held(*lease, now)),
        }
    }

    pub(super) fn fence(&self) -> u64 {
        match self {
            Self::Blocking(lease) => lease.fence(),
            Self::Tokio(lease) => lease.fence(),
            Self::Portable(host, lease) => host.run(|client, _| client.fence(*lease)),
        }
    }

    pub(super) fn release(self) -> Result<()> {
        match self {
            Self::Blocking(lease) => lease.release(),
            Self::Tokio(lease) => RUNTIME.block_on(async { lease.release().await }),
            Self::Portable(host, lease) => {
                host.call(|client, call, now| client.release(lease, call, None, now)).map(drop)
            }
        }
    }
}
