//! The options of a client and of a lock. An option that is not set has its default.

use std::time::Duration;

use fencelock::{Pem, TlsVersion};
use fencelock_c::shared;

use crate::error::CallFailed;

/// Options of a client. Times are in ms.
#[derive(Debug, Default, uniffi::Record)]
pub struct ClientSettings {
    /// The text before every lock's name.
    #[uniffi(default = None)]
    pub prefix: Option<String>,
    /// How long connecting may take; 5 s by default.
    #[uniffi(default = None)]
    pub connect_timeout: Option<i64>,
    /// How long a response may take; 5 s by default.
    #[uniffi(default = None)]
    pub response_timeout: Option<i64>,
    /// Whether the client connects at its first use.
    #[uniffi(default = false)]
    pub lazy: bool,
    /// The CA certificates to trust instead of the system's: a text in PEM.
    #[uniffi(default = None)]
    pub tls_ca: Option<String>,
    /// The client certificate, followed by its chain: a text in PEM.
    #[uniffi(default = None)]
    pub tls_cert: Option<String>,
    /// The private key of that certificate: a text in PEM.
    #[uniffi(default = None)]
    pub tls_key: Option<String>,
    /// The name that the server's certificate must be for; the URL's host by default.
    #[uniffi(default = None)]
    pub tls_server_name: Option<String>,
    /// The oldest version of TLS that the client accepts: 1.2 or 1.3.
    #[uniffi(default = None)]
    pub tls_min_version: Option<String>,
    /// Whether to accept any certificate of the server.
    #[uniffi(default = false)]
    pub danger_accept_invalid_certs: bool,
    /// A `fencelock_client_options` handle to which the other settings are added.
    #[uniffi(default = None)]
    pub base_options: Option<i64>,
    /// The path of a PEM file, in place of `tls_ca`.
    #[uniffi(default = None)]
    pub tls_ca_file: Option<String>,
    /// The path of a PEM file that is read for each connection, in place of `tls_cert`.
    #[uniffi(default = None)]
    pub tls_cert_file: Option<String>,
    /// The path of a PEM file that is read for each connection, in place of `tls_key`.
    #[uniffi(default = None)]
    pub tls_key_file: Option<String>,
    /// The `fencelock_credential_source` handle that gets the client's requests for credentials.
    #[uniffi(default = None)]
    pub credential_source: Option<i64>,
    /// How long Redis grants no lock after a restart or a fail-over; 0 for no pause.
    #[uniffi(default = None)]
    pub recovery_pause: Option<i64>,
    /// Whether to take locks on a Redis that reports that it can't keep them.
    #[uniffi(default = false)]
    pub danger_accept_unsafe_server: bool,
}

/// Options of a lock. Times are in ms.
#[derive(Debug, uniffi::Record)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct LockOptions {
    /// How long a crashed holder blocks the others; by default the client's `default_ttl`.
    #[uniffi(default = None)]
    pub ttl: Option<i64>,
    /// Whether the lease is renewed in the background.
    #[uniffi(default = true)]
    pub renew: bool,
    /// The longest time that a lease is held.
    #[uniffi(default = None)]
    pub max_hold: Option<i64>,
    /// How many replicas must have the lock before it is granted; by default the URL's number.
    #[uniffi(default = None)]
    pub min_replicas: Option<i32>,
    /// Whether others may hold the lock at the same time, if they also set `shared`.
    #[uniffi(default = false)]
    pub shared: bool,
    /// How many may hold the lock at a time.
    #[uniffi(default = None)]
    pub slots: Option<i32>,
    /// How long the client may keep the lock for its own callers while another client waits.
    #[uniffi(default = None)]
    pub linger: Option<i64>,
    /// A text that is shown to clients that inspect the lock.
    #[uniffi(default = "")]
    pub label: String,
    /// Whether the end of a scope waits for the server to confirm the release.
    #[uniffi(default = true)]
    pub confirm_release: bool,
    /// The group under which the lock is measured; `default` by default.
    #[uniffi(default = None)]
    pub group: Option<String>,
    /// Whether a wait without a timeout continues through an outage of any length.
    #[uniffi(default = false)]
    pub outlast_outage: bool,
    /// Whether a lease that is released inside a transaction stays held until that ends.
    #[uniffi(default = true)]
    pub until_commit: bool,
    /// Whether the lock belongs to a leader election. A wait for it then gets no default timeout
    /// inside a database transaction.
    #[uniffi(default = false)]
    pub campaign: bool,
    /// Whether the lock belongs to a drop-in for another lock library. It then accepts a server
    /// that can't keep locks, and its release never waits for a transaction's end.
    #[uniffi(default = false)]
    pub drop_in: bool,
}

/// Converts ms to a duration. A negative time becomes zero, which the core treats as too short.
fn millis(time: i64) -> Duration {
    Duration::from_millis(u64::try_from(time).unwrap_or(0))
}

/// Returns the text or the file of a TLS option, and refuses both at once.
fn pem(
    option: &str,
    text: Option<String>,
    path: Option<String>,
) -> Result<Option<Pem>, CallFailed> {
    if text.is_some() && path.is_some() {
        let message = format!("{option} is given as a text and as a file; leave one of them out");
        return Err(shared::invalid(message).into());
    }
    Ok(text.map(Pem::text).or_else(|| path.map(Pem::file)))
}

impl ClientSettings {
    pub(crate) fn options(self) -> Result<fencelock::ClientOptions, CallFailed> {
        let mut options = shared::client_options_of(self.base_options.unwrap_or(0))?;
        if let Some(source) = self.credential_source {
            options = shared::with_credential_source(options, source)?;
        }
        if let Some(prefix) = self.prefix {
            options = options.prefix(prefix);
        }
        if let Some(time) = self.connect_timeout {
            options = options.connect_timeout(millis(time));
        }
        if let Some(time) = self.response_timeout {
            options = options.response_timeout(millis(time));
        }
        if let Some(time) = self.recovery_pause {
            // `millis` would make it zero, which turns the pause off.
            if time < 0 {
                let message =
                    "recovery_pause is negative; give your longest TTL, or 0 for no pause";
                return Err(shared::invalid(message.to_owned()).into());
            }
            options = options.recovery_pause(millis(time));
        }
        if self.danger_accept_unsafe_server {
            options = options.danger_accept_unsafe_server(true);
        }
        if let Some(pem) = pem("tls_ca", self.tls_ca, self.tls_ca_file)? {
            options = options.tls_ca(pem);
        }
        if let Some(pem) = pem("tls_cert", self.tls_cert, self.tls_cert_file)? {
            options = options.tls_cert(pem);
        }
        if let Some(pem) = pem("tls_key", self.tls_key, self.tls_key_file)? {
            options = options.tls_key(pem);
        }
        if let Some(name) = self.tls_server_name {
            options = options.tls_server_name(name);
        }
        if let Some(version) = self.tls_min_version {
            options = options.tls_min_version(TlsVersion::parse(&version)?);
        }
        if self.danger_accept_invalid_certs {
            options = options.danger_accept_invalid_certs(true);
        }
        Ok(options)
    }
}

/// Returns an options handle for the calls that acquire a lock; free it with
/// `fencelock_options_free`.
#[uniffi::export]
pub fn keep_options(options: LockOptions) -> Result<i64, CallFailed> {
    // A negative count becomes the maximum, which the core rejects.
    let count = |count: i32| u32::try_from(count).unwrap_or(u32::MAX);
    Ok(shared::options(|settings| {
        settings.lock.ttl = options.ttl.map(millis);
        settings.lock.renew = Some(options.renew);
        settings.lock.max_hold = options.max_hold.map(millis);
        settings.lock.label = Some(options.label);
        settings.lock.group = options.group;
        settings.lock.min_replicas = options.min_replicas.map(count);
        settings.lock.shared = options.shared;
        settings.lock.slots = options.slots.map(count);
        settings.lock.linger = options.linger.map(millis);
        settings.lock.confirm_release = Some(options.confirm_release);
        settings.lock.outlast_outage = Some(options.outlast_outage);
        settings.lock.until_commit = Some(options.until_commit);
        settings.lock.campaign = options.campaign;
        settings.lock.drop_in = options.drop_in;
    })?)
}
