//! The functions that a host provides, and the translation of its reports about connections.

use std::env::VarError;
use std::io::ErrorKind::Unsupported;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;
use std::time::Duration;

use crate::base::error::{Error, Result};
use crate::base::platform::Platform;
use crate::base::tls::handshake::{self, Cause};
use crate::base::tls::policy::HostTls;
use crate::base::url;
use crate::protocol::factory::Resources;
use crate::protocol::{Address, Dial, Failure};

/// The synchronous functions that a host provides to its clients.
#[derive(Clone, Copy, Debug)]
pub struct HostFunctions {
    /// Returns 128 unpredictable bits that never repeat.
    pub random: fn() -> u128,
    /// Returns the time since 1970. No lease depends on it.
    pub unix_time: fn() -> Duration,
    /// Access to files, environment variables and facts about the process.
    pub platform: Platform,
}

impl HostFunctions {
    /// Provides only the functions that Redis needs. `read` is as [`Platform::read`].
    pub const fn for_redis(
        random: fn() -> u128,
        read: fn(&Path, usize) -> Result<Vec<u8>, String>,
    ) -> Self {
        let platform = Platform {
            random: || Err(url::unsupported_in_wasm("this backend")),
            read,
            metadata: |_| Err(Unsupported.into()),
            variable: |_| None,
            home: || None,
            user: || None,
            host_name: || None,
            process_id: || None,
            is_windows: false,
        };
        Self { random, unix_time: || Duration::ZERO, platform }
    }

    pub(super) fn resources(self) -> Resources {
        Resources {
            platform: self.platform,
            unix_time: self.unix_time,
            #[cfg(any(feature = "memory", not(target_family = "wasm")))]
            stores: |unix_time| {
                use crate::protocol::memory::Stores;
                static STORES: std::sync::OnceLock<Arc<Stores>> = std::sync::OnceLock::new();
                STORES.get_or_init(|| Arc::new(Stores::new(unix_time))).clone()
            },
        }
    }
}

/// Set while the protocol has a pending event that another client in this process caused.
#[derive(Debug, Default)]
pub(super) struct Woken(pub(super) AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The URL to use: the argument, or the value of the variable `FENCELOCK_URL`.
///
/// # Errors
///
/// As [`resolve_url`](crate::resolve_url).
pub fn resolve_url(argument: Option<&str>, variable: Option<&str>) -> Result<String> {
    url::resolve(argument, || variable.map(str::to_owned).ok_or(VarError::NotPresent))
}

/// A connection that is being opened, or that may still begin TLS.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Opening {
    /// The host is opening the connection.
    Dialing(Dial),
    /// It is open without TLS, to the server that errors name so.
    Plain(String),
    /// The host performs a handshake on an open connection. `name` is the server as errors name it.
    StartingTls { name: String, host: String },
}

/// The host's failure code for a server that rejects or requires a client certificate.
const CLIENT_CERTIFICATE: u32 = 7;

/// Translates a host's report about a broken connection into a [`Failure`].
pub(super) fn failure(
    tls: Option<&HostTls>,
    opening: Option<&Opening>,
    cause: u32,
    why: &str,
) -> Failure {
    let identified = tls.is_some_and(|tls| tls.cert.is_some());
    let explain = |host| {
        let tls = tls?;
        tls_cause(cause, tls.server_name.as_deref().unwrap_or(host), why)
    };
    match opening {
        None if cause == CLIENT_CERTIFICATE => Failure::Tls(handshake::denied(why, identified)),
        None | Some(Opening::Plain(_)) => Failure::Broken(why.to_owned()),
        Some(Opening::StartingTls { name, host }) => match explain(host) {
            None | Some(Cause::Ended(_) | Cause::NoTls) => Failure::Broken(why.to_owned()),
            Some(cause) => Failure::Tls(handshake::failed(name, cause, identified)),
        },
        Some(Opening::Dialing(Dial { name, to, .. })) => {
            let host = match to {
                Address::Host((host, _)) => host,
                Address::Socket(_) => "",
            };
            match explain(host) {
                Some(cause) => Failure::Tls(handshake::failed(name, cause, identified)),
                None => Failure::Unreachable(Error::unavailable(format!(
                    "{name} can't be reached: {why}"
                ))),
            }
        }
    }
}

/// Translates a host's failure code; `None` if the failure is unrelated to TLS.
fn tls_cause<'a>(number: u32, server_name: &'a str, why: &'a str) -> Option<Cause<'a>> {
    Some(match number {
        1 => Cause::Ended(why),
        2 => Cause::Untrusted,
        3 => Cause::OtherName(server_name),
        4 => Cause::OutOfDate,
        5 => Cause::BadCertificate(why),
        6 => Cause::NoCommonVersion,
        CLIENT_CERTIFICATE => Cause::ClientCertificate(why),
        8 => Cause::NoTls,
        9 => Cause::Other(why),
        _ => return None,
    })
}
