//! Options of a client and of a lock, with defaults and limits.

mod by_name;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

pub use self::by_name::OptionValue;
use self::by_name::{Apply, Setting, lock_options, unknown_option};
use crate::base::credentials::{CredentialCache, CredentialSource};
use crate::base::detached::Detached;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::{Expiry, ExpirySupport, OFFER, StoredToken, needs_redis};
use crate::base::measurement::DEFAULT_GROUP;
use crate::base::mode::Mode;
use crate::base::tls::{Pem, TlsOptions, TlsVersion};
use crate::base::token::PREFIX;

/// The longest name of a lock, in bytes.
pub const MAX_NAME_BYTES: usize = 512;
/// The shortest TTL.
pub const MIN_TTL: Duration = Duration::from_millis(50);
/// The longest TTL.
pub const MAX_TTL: Duration = Duration::from_hours(24);
/// The default TTL on every backend but Kubernetes. `Client::default_ttl` has that of a client.
pub const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// The longest TTL of a lease that is renewed. A longer one is nearly always a mistake in the unit,
/// and a crashed holder would block all others for that long.
const MAX_RENEWED_TTL: Duration = Duration::from_secs(3600);
/// The upper limit of `min_replicas`. No server has more replicas.
const MAX_REPLICAS: u32 = 100;
/// The most slots that a lock can have.
pub(crate) const MAX_SLOTS: u32 = 1024;
const MIN_LINGER: Duration = Duration::from_millis(1);
const MAX_LINGER: Duration = Duration::from_secs(1);
/// The longest label, in bytes.
pub(super) const MAX_LABEL_BYTES: usize = 128;
/// The longest group, in bytes.
const MAX_GROUP_BYTES: usize = 64;
/// The shortest period of a job. A shorter one is nearly always a mistake in the unit.
const MIN_PERIOD: Duration = Duration::from_secs(1);
/// The longest time for which a finished job is remembered, and the longest period.
const MAX_KEEP: Duration = Duration::from_hours(366 * 24);

pub(crate) fn check_ttl(ttl: Duration) -> Result<()> {
    if ttl < MIN_TTL || ttl > MAX_TTL {
        return Err(Error::invalid(
            format!("the TTL is {ttl:?}"),
            "give a TTL from 50 ms to 24 h (is the unit right?)",
        ));
    }
    Ok(())
}

/// Converts a duration to whole ms, the unit of servers and of the log.
pub(crate) fn whole_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Options of a client: how it connects.
///
/// ```
/// use std::time::Duration;
/// let options = fencelock::ClientOptions::new()
///     .prefix("billing:")
///     .connect_timeout(Duration::from_secs(2));
/// # let _ = options;
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientOptions {
    pub(crate) prefix: Option<String>,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    pub(crate) tls: TlsOptions,
    pub(crate) recovery_pause: Option<Duration>,
    pub(crate) danger_accept_unsafe_server: bool,
    pub(crate) is_observer: bool,
    pub(crate) credentials: Option<CredentialSource>,
    /// Where a protocol finds the results of `credentials`. Each session sets a new one.
    pub(crate) credential_cache: Option<Arc<CredentialCache>>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            prefix: None,
            connect_timeout: Duration::from_secs(5),
            response_timeout: Duration::from_secs(5),
            tls: TlsOptions::default(),
            recovery_pause: None,
            danger_accept_unsafe_server: false,
            is_observer: false,
            credentials: None,
            credential_cache: None,
        }
    }
}

impl ClientOptions {
    /// The defaults: no prefix, 5 s to connect, 5 s for a response.
    pub fn new() -> Self {
        Self::default()
    }

    /// The text before every lock's name. Clients with different prefixes don't exclude each other.
    /// The URL's `prefix` parameter means the same; if both are given, they must agree. Default
    /// none.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// How long connecting may take, up to 1 h. For a lease, it is never longer than the lease
    /// allows. Default 5 s.
    pub fn connect_timeout(mut self, time: Duration) -> Self {
        self.connect_timeout = time;
        self
    }

    /// How long a response may take, up to 1 h. For a lease, it is never longer than the lease
    /// allows. Default 5 s.
    pub fn response_timeout(mut self, time: Duration) -> Self {
        self.response_timeout = time;
        self
    }

    /// The CA certificates to trust instead of the system's. Options that begin with `tls_` need a
    /// `rediss://`, `postgres://`, `kubernetes://` or `zookeeper+tls://` URL, and are refused with
    /// others. The URL's parameter of the same name means the same.
    pub fn tls_ca(mut self, ca: Pem) -> Self {
        self.tls.ca = Some(ca);
        self
    }

    /// The client certificate, followed by its chain. It needs [`tls_key`](Self::tls_key). Default
    /// none.
    pub fn tls_cert(mut self, cert: Pem) -> Self {
        self.tls.cert = Some(cert);
        self
    }

    /// The private key of [`tls_cert`](Self::tls_cert), not encrypted.
    pub fn tls_key(mut self, key: Pem) -> Self {
        self.tls.key = Some(key);
        self
    }

    /// The name that the server's certificate must be for, which is also sent as SNI. Default: the
    /// URL's host.
    pub fn tls_server_name(mut self, name: impl Into<String>) -> Self {
        self.tls.server_name = Some(name.into());
        self
    }

    /// The oldest version of TLS that the client accepts. Default 1.2.
    pub fn tls_min_version(mut self, version: TlsVersion) -> Self {
        self.tls.min_version = Some(version);
        self
    }

    /// Accepts any server certificate. Anyone on the network path can then read the password and
    /// grant locks, so use this only for testing. Default false.
    pub fn danger_accept_invalid_certs(mut self, accept: bool) -> Self {
        self.tls.danger_accept_invalid_certs = Some(accept);
        self
    }

    /// How long Redis grants no lock after a restart or a fail-over, so that holders can restore
    /// their leases: 1 s to 1 h, or zero for no pause. No TTL may be longer. The URL's parameter of
    /// the same name means the same; if both are given, they must agree. Default: about 1 s, which
    /// limits no TTL.
    pub fn recovery_pause(mut self, time: Duration) -> Self {
        self.recovery_pause = Some(time);
        self
    }

    /// Takes locks on a Redis that reports that it can't keep them, such as one with the eviction
    /// policy `allkeys-lru`. Two clients can then hold one lock. The URL's parameter of the same
    /// name allows that, too. Default false: `connect` and each acquire fail with `Unsupported`.
    pub fn danger_accept_unsafe_server(mut self, accept: bool) -> Self {
        self.danger_accept_unsafe_server = accept;
        self
    }

    /// For the read-only commands of `fencelock`: the client does not create, migrate or
    /// clean up a store, and sees no locks in one that is missing. It must not acquire.
    #[doc(hidden)]
    pub fn observer(mut self) -> Self {
        self.is_observer = true;
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let length = self.prefix.as_ref().map_or(0, String::len);
        if length >= MAX_NAME_BYTES {
            return Err(Error::invalid(
                format!("the prefix has {length} bytes"),
                "give a shorter prefix: with the lock's name, 512 bytes are the most",
            ));
        }
        for (name, time) in
            [("connect_timeout", self.connect_timeout), ("response_timeout", self.response_timeout)]
        {
            if time.is_zero() || time > Duration::from_secs(3600) {
                return Err(Error::invalid(
                    format!("{name} is {time:?}"),
                    "give a time above 0 and up to 1 h (is the unit right?)",
                ));
            }
        }
        Ok(())
    }
}

// The table of a lock's options. Each row has the name by which bindings set the option, its type in
// `LockSettings`, its type in `LockOptions`, and its default.
lock_options! {
    /// How long a lease lasts without renewal. A client's URL may have another default.
    ttl: Option<Duration> => Duration = DEFAULT_TTL;
    /// Whether leases are renewed.
    renew: Option<bool> => bool = true;
    /// The maximum time for which a lease is held, even if it is renewed.
    max_hold: Option<Duration> => Option<Duration> = None;
    /// The holder's label, which `inspect` shows. An empty one stands for the host and the process,
    /// which the machine adds: a lock may outlive a fork.
    label: Option<String> => Arc<str> = "".into();
    /// How many replicas must have the lock. A client's URL may have another default.
    min_replicas: Option<u32> => u32 = 0;
    /// Whether any number of readers may hold the lock.
    shared: bool => bool = false;
    /// How many holders the lock may have at a time.
    slots: Option<u32> => Option<u32> = None;
    /// How long the client may keep the lock for its own callers once another client is waiting.
    linger: Option<Duration> => Option<Duration> = None;
    /// Whether leaving a scope waits for the server to confirm the release.
    confirm_release: Option<bool> => bool = true;
    /// The group under which the lock's metrics are reported; `None` for the default group.
    group: Option<String> => Option<Arc<str>> = None;
    /// Whether an acquire without a timeout keeps waiting through an outage of any length.
    outlast_outage: Option<bool> => bool = false;
    /// Whether a lease that is released inside a database transaction stays held until that ends. It has
    /// an effect only in the languages that report their transactions.
    until_commit: Option<bool> => bool = true;
    /// Whether the lock is an election's. Its waits have no default timeout, even in a transaction.
    campaign: bool => bool = false;
    /// Whether the lock replaces another library's, and so keeps that library's behaviour: it accepts an
    /// unsafe server, and no transaction keeps it. `expiry` implies only the latter.
    drop_in: bool => bool = false;
    /// A fixed expiry; 50 ms at least. It turns `renew` off, and makes `ttl` the closest valid TTL.
    /// Abandon the lease after the acquire: from then on the server owns the expiry, and the owner
    /// token changes it.
    expiry: Option<Expiry> => Option<Expiry> = None;
    /// The owner token of a lock with a fixed expiry, in place of a random one.
    token: Option<StoredToken> => Option<StoredToken> = None;
    /// How long single attempts are retried while the server is unreachable. With it, an acquire's
    /// timeout limits only the wait for a taken lock. `expiry` and `replaces` imply zero. A waiter
    /// for a renewed lock is then offered it for 10 s at most, as with a fixed expiry. A release
    /// also waits up to this long, until the server confirms it or the lease has expired.
    outage: Option<Duration> => Option<Duration> = None;
    /// The time between the retries of a drop-in's library. A waiter sleeps for this long, up to 1 s,
    /// before it joins the queue. If it is alone behind a long hold, it gets the lock at the library's
    /// next retry. On Redis, it also polls no faster for a release that sends no message. It implies
    /// an `outage` of zero.
    poll_interval: Option<Duration> => Option<Duration> = None;
    /// How long the server may take for each single attempt, if that is less than the response timeout.
    /// It has an effect only together with `expiry`, `outage` or `replaces`.
    attempt_timeout: Option<Duration> => Option<Duration> = None;
    /// The [`id`](crate::Holder::id) of a holder whose lease the acquire ends, after it has joined
    /// the queue.
    replaces: Option<String> => Option<Arc<str>> = None;
    /// The text of a detached lease of this lock. An acquire then takes that lease over by a single
    /// attempt, whatever its timeout, and fails with `Lost` if the lease is gone.
    adopt: Option<StoredToken> => Option<StoredToken> = None;
    /// The period of a job that runs on one host of many. An acquire is then a single attempt,
    /// whatever its timeout, and finds the lock taken unless the job is due. Mark the job as done
    /// before the release.
    every: Option<Duration> => Option<Duration> = None;
}

impl LockOptions {
    /// Applies the options that are set in `settings`, and leaves the others unchanged.
    pub(crate) fn set(&mut self, settings: &LockSettings) {
        self.apply_each(settings);
        self.group.take_if(|group| **group == *DEFAULT_GROUP);
        if let Some(expiry) = self.expiry {
            (self.ttl, self.renew) = (expiry.ttl(), false);
        }
    }

    /// Whether the lock is that of a job with a done marker: `once` or `every`.
    pub(crate) fn is_job(&self) -> bool {
        self.once.is_some() || self.every.is_some()
    }

    pub(crate) fn is_drop_in(&self) -> bool {
        self.drop_in || self.expiry.is_some()
    }

    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn is_kept_by_transactions(&self) -> bool {
        self.until_commit && !self.is_drop_in()
    }

    /// Whether a wait without a timeout gets one inside a transaction, or if a transaction of this
    /// process keeps the lock.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn has_default_timeout(&self) -> bool {
        self.is_kept_by_transactions() && !self.campaign && !self.is_job()
    }

    /// Whether a lease with these options can pass to another process. A lock also `lingers` if
    /// only the client's other callers ask for that.
    pub(crate) fn check_passable(&self, support: ExpirySupport, lingers: bool) -> Result<()> {
        let is_plain =
            self.mode() == Mode::Exclusive && !lingers && !self.is_job() && !self.tries_first();
        let (what, advice) = if support == ExpirySupport::Session {
            (
                "a lease on ZooKeeper belongs to its session, and can't pass to another process",
                "use another backend for detach and adopt",
            )
        } else if is_plain {
            return Ok(());
        } else {
            (
                "only the lease of a plain exclusive lock can pass to another process",
                "leave shared, slots, linger, once and every out",
            )
        };
        Err(Error::new(ErrorKind::Unsupported, what, advice))
    }

    /// Rejects a text to adopt that is damaged, or that belongs to another lock.
    pub(crate) fn check_adoption(&self, prefix: &str, name: &str) -> Result<()> {
        let Some(text) = &self.adopt else { return Ok(()) };
        Detached::parse(text.as_bytes())?.check_lock(prefix, name)
    }

    /// Whether an acquire begins with a single attempt, whatever its timeout.
    pub(crate) fn tries_first(&self) -> bool {
        self.expiry.is_some()
            || self.outage.is_some()
            || self.poll_interval.is_some()
            || self.replaces.is_some()
    }

    /// Whether a waiter is only offered the lock, so that one that is stopped or killed does not
    /// block the others for a long TTL.
    pub(crate) fn waits_for_offer(&self) -> bool {
        let is_plain = self.replaces.is_none() && self.linger.is_none() && !self.is_job();
        self.expiry.is_some() || self.outage.is_some() && self.renew && self.ttl > OFFER && is_plain
    }

    /// Whether the lock is a permit of a drop-in's semaphore. An acquire of several locks may name
    /// it several times, and then takes that many slots.
    pub(crate) fn is_permit(&self) -> bool {
        self.slots.is_some() && self.outage.is_some()
    }

    /// Rejects a fixed expiry, a chosen token or a replacement that the backend does not support.
    pub(crate) fn check_support(&self, support: ExpirySupport) -> Result<()> {
        if self.adopt.is_some() {
            self.check_passable(support, self.linger.is_some())?;
        }
        if self.replaces.is_some() && support == ExpirySupport::Session {
            let advice = "use Redis, PostgreSQL or a file";
            let what = "to replace a holder does not work on ZooKeeper";
            return Err(Error::new(ErrorKind::Unsupported, what, advice));
        }
        if support == ExpirySupport::Stored && self.mode() == Mode::Exclusive {
            return Ok(());
        }
        if self.token.is_some() {
            return Err(needs_redis("a chosen token"));
        }
        self.expiry.map_or(Ok(()), |expiry| expiry.as_lease().map(drop))
    }

    /// Rejects a lease that could outlast the recovery pause. The pause does not cover a fixed expiry.
    pub(crate) fn check_recovery_pause(&self, pause: Option<Duration>) -> Result<()> {
        match pause {
            Some(pause) if self.ttl > pause && self.expiry.is_none() => Err(Error::invalid(
                format!("the TTL is {:?}, but recovery_pause is {pause:?}", self.ttl),
                "give a TTL of at most the pause, or raise recovery_pause for all clients",
            )),
            _ => Ok(()),
        }
    }

    fn check_expiry(&self) -> Result<()> {
        self.expiry.map_or(Ok(()), Expiry::check)?;
        let is_special = self.is_job() || self.linger.is_some();
        let (what, advice) = if self.expiry.is_some() && (is_special || self.max_hold.is_some()) {
            ("a fixed expiry can't be combined with once, linger or max_hold", "leave them out")
        } else if self.replaces.is_some() && (is_special || self.mode() != Mode::Exclusive) {
            ("replaces can't be combined with once, linger, shared or slots", "leave them out")
        } else if self.token.is_some() && self.expiry.is_none() {
            ("a chosen token needs a fixed expiry", "give an expiry, or leave the token out")
        } else if self.token.as_ref().is_some_and(|token| token.as_bytes().starts_with(PREFIX)) {
            ("the chosen token begins with fl1-, as fencelock's own do", "choose another token")
        } else {
            return Ok(());
        };
        Err(Error::invalid(what, advice))
    }

    pub(crate) fn set_group(&mut self, group: &str) {
        self.group = (group != DEFAULT_GROUP).then(|| group.into());
    }

    /// Rejects a TTL with the range that this lock accepts. The advice leaves out `renew`, which
    /// some callers lack, such as the command.
    fn check_ttl(&self) -> Result<()> {
        const ADVICE: &str = "give a TTL from 50 ms to 1 h (is the unit right?)";
        if !self.renew {
            return check_ttl(self.ttl);
        }
        if self.ttl > MAX_RENEWED_TTL {
            let what = format!("the TTL is {:?}, but a renewed lease allows at most 1 h", self.ttl);
            return Err(Error::invalid(what, ADVICE));
        }
        check_ttl(self.ttl).map_err(|error| error.advise(ADVICE))
    }

    pub(crate) fn check(&self) -> Result<()> {
        self.check_ttl()?;
        if self.max_hold.is_some_and(|time| time < MIN_TTL) {
            return Err(Error::invalid(
                format!("max_hold is {:?}", self.max_hold.unwrap_or_default()),
                "give at least 50 ms, or leave it out for no limit",
            ));
        }
        if self.min_replicas > MAX_REPLICAS {
            return Err(Error::invalid(
                format!("min_replicas is {}", self.min_replicas),
                "give the number of replicas that must have the lock: 0 to 100",
            ));
        }
        if let Some(slots) = self.slots {
            if slots == 0 || slots > MAX_SLOTS {
                return Err(Error::invalid(
                    format!("the lock has {slots} slots"),
                    "give 1 to 1024 slots, or leave slots out for a lock with one holder",
                ));
            }
            if self.shared {
                return Err(Error::invalid(
                    "the lock has both shared and slots",
                    "give shared for any number of readers, or slots for a limited number of \
                     holders",
                ));
            }
        }
        self.check_job()?;
        self.check_expiry()?;
        self.check_linger()?;
        self.check_texts()
    }

    fn check_job(&self) -> Result<()> {
        if let Some(keep) = self.once.filter(|keep| !(MIN_TTL..=MAX_KEEP).contains(keep)) {
            return Err(Error::invalid(
                format!("keep is {keep:?}"),
                "give a time from 50 ms to 366 days for which a finished job is remembered",
            ));
        }
        if let Some(period) = self.every.filter(|time| !(MIN_PERIOD..=MAX_KEEP).contains(time)) {
            return Err(Error::invalid(
                format!("the period is {period:?}"),
                "give the time from one run to the next: 1 s to 366 days (is the unit right?)",
            ));
        }
        if self.is_job() && self.mode() != Mode::Exclusive {
            return Err(Error::invalid(
                "a job that runs once needs a lock with one holder",
                "leave shared and slots out",
            ));
        }
        if self.every.is_some() && (self.once.is_some() || self.tries_first()) {
            return Err(Error::invalid(
                "a periodic job can't have a tick, a fixed expiry, outage or replaces",
                "leave them out",
            ));
        }
        Ok(())
    }

    fn check_texts(&self) -> Result<()> {
        if let Some(length) = self.group.as_deref().map(str::len)
            && !(1..=MAX_GROUP_BYTES).contains(&length)
        {
            return Err(Error::invalid(
                format!("the group has {length} bytes"),
                "give 1 to 64 bytes that name a kind of lock, such as \"orders\", or leave it out",
            ));
        }
        if self.label.len() > MAX_LABEL_BYTES {
            return Err(Error::invalid(
                format!("the label has {} bytes", self.label.len()),
                "give at most 128 bytes",
            ));
        }
        Ok(())
    }

    fn check_linger(&self) -> Result<()> {
        let Some(linger) = self.linger else { return Ok(()) };
        if linger < MIN_LINGER || linger > MAX_LINGER {
            return Err(Error::invalid(
                format!("linger is {linger:?}"),
                "give 1 ms to 1 s (is the unit right?), or leave it out",
            ));
        }
        if self.mode() != Mode::Exclusive || !self.renew || self.min_replicas > 0 {
            return Err(Error::invalid(
                "linger can't be combined with shared, slots, min_replicas, or renew turned off",
                "leave linger out, or the other options (min_replicas may be in the URL)",
            ));
        }
        Ok(())
    }

    /// How the lock is to be held.
    pub(crate) fn mode(&self) -> Mode {
        match self.slots {
            Some(slots) => Mode::Slots(u16::try_from(slots).unwrap_or(u16::MAX)),
            None if self.shared => Mode::Shared,
            None => Mode::Exclusive,
        }
    }

    /// The TTL in whole ms, as the server takes it.
    pub(crate) fn ttl_ms(&self) -> u64 {
        whole_ms(self.ttl)
    }
}

/// Rejects an invalid lock name before anything is sent.
pub(crate) fn check_name(prefix: &str, name: &str) -> Result<()> {
    const ADVICE: &str = "give a name of 1 to 512 bytes (with the prefix)";
    if name.is_empty() {
        return Err(Error::invalid("the name is empty", ADVICE));
    }
    let length = prefix.len().saturating_add(name.len());
    if length > MAX_NAME_BYTES {
        return Err(Error::invalid(format!("the name has {length} bytes"), ADVICE));
    }
    let key =
        if prefix.is_empty() { Cow::Borrowed(name) } else { Cow::Owned(format!("{prefix}{name}")) };
    let reserved = key
        .strip_suffix(['f', 'q', 'w', 'h', 'i'])
        .is_some_and(|rest| rest.ends_with(":fl:") || rest.ends_with(":flt:"));
    if reserved {
        return Err(Error::invalid(
            "the name looks like an internal key of another lock",
            "don't end a name in :fl: or :flt: and one of f, q, w, h, i",
        )
        .at(name));
    }
    Ok(())
}

/// The part of a key that alone decides its slot in a cluster: between the first `{` and the
/// next `}`, if not empty.
pub(crate) fn hash_tag(key: &str) -> Option<&str> {
    let (_, rest) = key.split_once('{')?;
    let (tag, _) = rest.split_once('}')?;
    (!tag.is_empty()).then_some(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(name: &str) -> bool {
        check_name("", name).is_err_and(|error| error.kind() == ErrorKind::InvalidArgument)
    }

    #[test]
    fn names_that_cannot_be_served_are_refused() {
        for name in ["", "a:fl:f", "{x}:flt:w", "a:fl:h", "a:fl:i", &"x".repeat(513)] {
            assert!(refused(name), "{name:?}");
        }
        assert!(check_name("p:", &"x".repeat(511)).is_err(), "the prefix counts");
    }

    #[test]
    fn ordinary_names_are_served() {
        for name in
            ["a", "{user}:1", "job 7", "job:{}", "a{b", "a}b", "a:fl:x", "\u{0}", &"x".repeat(512)]
        {
            assert!(!refused(name), "{name:?}");
        }
    }

    #[test]
    fn a_refused_ttl_gets_the_range_that_its_lock_accepts() {
        let too_short = Duration::from_millis(10);
        for (ttl, renew, limit) in [
            (too_short, true, "1 h"),
            (2 * MAX_RENEWED_TTL, true, "1 h"),
            (2 * MAX_TTL, true, "1 h"),
            (too_short, false, "24 h"),
            (2 * MAX_TTL, false, "24 h"),
        ] {
            let error = LockOptions { ttl, renew, ..LockOptions::default() }.check().unwrap_err();
            let advice = format!("; give a TTL from 50 ms to {limit} (is the unit right?)");
            assert!(error.to_string().ends_with(&advice), "{error}");
        }
    }

    #[test]
    fn limits_of_a_lock_are_checked() {
        let with = |ttl, renew| LockOptions { ttl, renew, ..LockOptions::default() }.check();
        assert!(with(Duration::from_millis(49), true).is_err());
        assert!(with(MIN_TTL, true).is_ok());
        assert!(with(Duration::from_secs(3601), true).is_err(), "a slip of the unit");
        assert!(with(Duration::from_secs(3601), false).is_ok());
        assert!(with(MAX_TTL, false).is_ok());
        assert!(with(MAX_TTL + Duration::from_millis(1), false).is_err());
        let with = |slots, shared| LockOptions { shared, slots, ..LockOptions::default() }.check();
        assert!(with(Some(1), false).is_ok() && with(Some(1024), false).is_ok());
        assert!(with(Some(0), false).is_err() && with(Some(1025), false).is_err());
        assert!(with(None, true).is_ok() && with(Some(4), true).is_err());
    }
}
