//! What the Rust drivers share: reading a request's arguments, writing answers, logging.

use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fencelock::{Error, Inspection, LossReason, measurements};

use crate::line::{DriverError, Fields, Message, Response};
use crate::system::RawStderr;
pub use crate::system::{CAN_FORK, boot_nanos, run_in_child};

/// Handles the `measure` and `measurements` operations.
pub fn measure(op: &str) -> Fields {
    if op == "measure" {
        measurements::keep(true);
        return Fields::default();
    }
    let all = measurements::take();
    let lines = all.iter().map(|series| {
        let attributes = series.attributes().map(|(name, value)| format!("{name}={value}"));
        let attributes = attributes.collect::<Vec<_>>().join(",");
        let values = series.values().map(|value| value.to_string()).collect::<Vec<_>>().join(",");
        format!("{},{attributes}:{values}", series.instrument().name())
    });
    Fields::default().with("series", lines.collect::<Vec<_>>().join(";"))
}

/// Locks a mutex, and ignores poisoning.
pub fn lock_mutex<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Logs everything to standard error, where the runner looks for secrets. Long runs turn this off
/// with `FENCELOCK_DRIVER_QUIET`.
pub fn init_logging() {
    if std::env::var_os("FENCELOCK_DRIVER_QUIET").is_some() {
        return;
    }
    // Not `io::stderr`: a lock that another thread held at a fork would stay locked in the child.
    let writer = || RawStderr;
    tracing_subscriber::fmt()
        .with_max_level(tracing_subscriber::filter::LevelFilter::TRACE)
        .with_ansi(false)
        .with_writer(writer)
        .init();
}

/// Writes one line to the runner.
pub fn send_message(message: &Message) {
    let mut out = io::stdout().lock();
    // The write fails only if the runner has exited.
    let _ = writeln!(out, "{message}").and_then(|()| out.flush());
}

/// Emits the `lost` event for a lease.
pub fn send_lost(lease: &str, reason: LossReason) {
    let fields = Fields::default()
        .with("lease", lease)
        .with("reason", reason.name())
        .with("at", boot_nanos());
    send_message(&Message::Event("lost".to_owned(), fields));
}

/// Emits the `set_lost` event: a set has got its notice of this lock's loss.
pub fn send_set_lost(set: &str, lock: &str, reason: LossReason) {
    let fields = Fields::default().with("set", set).with("lock", lock);
    send_message(&Message::Event("set_lost".to_owned(), fields.with("reason", reason.name())));
}

/// Converts the end of a set's scope into a response. As with `?`, the body's error comes first.
///
/// # Errors
///
/// Returns `usage` if the body has failed, or else the error of the release.
pub fn set_scope_response(is_body_done: bool, left: Result<(), Error>) -> Response {
    if !is_body_done {
        return Err(DriverError::usage("failed"));
    }
    left.map(|()| Fields::default()).map_err(|error| {
        let DriverError { kind, fields } = to_driver_error(&error);
        DriverError { kind, fields: fields.with("cause", 0) }
    })
}

/// Splits the id of a set's lease, such as `l3.1`, into the set's id and the lease's index.
pub fn set_member(fields: &Fields) -> Option<(&str, usize)> {
    let (set, index) = fields.get("lease")?.split_once('.')?;
    Some((set, index.parse().ok()?))
}

/// Emits the `working` event: a `once` job has started with this fencing token.
pub fn send_working(lease: &str, fence: u64) {
    let fields = Fields::default().with("lease", lease).with("fence", fence);
    send_message(&Message::Event("working".to_owned(), fields));
}

/// Why a `once` job did not complete.
#[derive(Debug)]
pub enum JobError {
    /// The scenario told the job to fail.
    Failed,
    /// A lock operation failed.
    Lock(Error),
}

impl From<Error> for JobError {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

/// Converts the result of `once` into a response.
///
/// # Errors
///
/// Returns the lock error, or `usage` if the job was told to fail.
pub fn once_fields(ran: &Result<Option<()>, JobError>) -> Response {
    match ran {
        Ok(ran) => Ok(Fields::default().with("ran", u8::from(ran.is_some()))),
        Err(JobError::Failed) => Err(DriverError::usage("the job has failed")),
        Err(JobError::Lock(error)) => Err(to_driver_error(error)),
    }
}

/// The arguments of `acquire`, `try` and `sections`. Missing ones keep the API's defaults.
#[derive(Clone, Debug)]
pub struct AcquireArgs {
    /// `client=`
    pub client: String,
    /// `name=`
    pub name: String,
    /// `ttl=`
    pub ttl: Option<Duration>,
    /// `renew=`
    pub renew: Option<bool>,
    /// `max_hold=`
    pub max_hold: Option<Duration>,
    /// `linger=`
    pub linger: Option<Duration>,
    /// `confirm_release=`
    pub confirm_release: Option<bool>,
    /// `min_replicas=`
    pub min_replicas: Option<u32>,
    /// `shared=`
    pub shared: bool,
    /// `slots=`
    pub slots: Option<u32>,
    /// `label=`
    pub label: Option<String>,
    /// `group=`
    pub group: Option<String>,
    /// `timeout=`
    pub timeout: Option<Duration>,
}

impl AcquireArgs {
    /// Parses the arguments of a request.
    ///
    /// # Errors
    ///
    /// Returns `usage` if an argument is missing or malformed.
    pub fn read(fields: &Fields) -> Result<Self, DriverError> {
        let read = || {
            Ok::<_, String>(Self {
                client: fields.text("client")?.to_owned(),
                name: fields.text("name")?.to_owned(),
                ttl: fields.millis("ttl")?,
                renew: fields.get("renew").map(|renew| renew == "1"),
                max_hold: fields.millis("max_hold")?,
                linger: fields.millis("linger")?,
                confirm_release: fields.get("confirm_release").map(|confirm| confirm == "1"),
                min_replicas: fields.get("min_replicas").and_then(|count| count.parse().ok()),
                shared: fields.get("shared").is_some(),
                slots: fields.get("slots").and_then(|count| count.parse().ok()),
                label: fields.get("label").map(ToOwned::to_owned),
                group: fields.get("group").map(ToOwned::to_owned),
                timeout: fields.millis("timeout")?,
            })
        };
        read().map_err(DriverError::usage)
    }
}

/// Builds a `Lock` from a request's arguments. It is a macro so that it serves both Rust APIs.
#[macro_export]
macro_rules! build_lock {
    ($client:expr, $args:expr) => {{
        let mut lock = $client.lock($args.name.as_str());
        if let Some(ttl) = $args.ttl {
            lock = lock.ttl(ttl);
        }
        if let Some(renew) = $args.renew {
            lock = lock.renew(renew);
        }
        if let Some(time) = $args.max_hold {
            lock = lock.max_hold(time);
        }
        if let Some(time) = $args.linger {
            lock = lock.linger(time);
        }
        if let Some(confirm) = $args.confirm_release {
            lock = lock.confirm_release(confirm);
        }
        if let Some(count) = $args.min_replicas {
            lock = lock.min_replicas(count);
        }
        if $args.shared {
            lock = lock.shared(true);
        }
        if let Some(count) = $args.slots {
            lock = lock.slots(count);
        }
        if let Some(group) = &$args.group {
            lock = lock.group(group);
        }
        if let Some(label) = &$args.label {
            lock = lock.label(label.as_str());
        }
        lock
    }};
}

/// Parses the options of `connect`.
///
/// # Errors
///
/// Returns `usage` if an option is malformed.
pub fn client_options(fields: &Fields) -> Result<fencelock::ClientOptions, DriverError> {
    let mut options = fencelock::ClientOptions::new();
    if let Some(prefix) = fields.get("prefix") {
        options = options.prefix(prefix);
    }
    if let Some(time) = fields.millis("response_timeout").map_err(DriverError::usage)? {
        options = options.response_timeout(time);
    }
    if let Some(path) = fields.get("credentials").map(str::to_owned) {
        options = options.credentials(move || {
            let text = std::fs::read_to_string(&path)?;
            let mut lines = text.lines().map(str::to_owned);
            let mut line = || lines.next().unwrap_or_default();
            io::Result::Ok(fencelock::Credentials::new(line(), line()))
        });
    }
    Ok(options)
}

/// Builds an `Election` from a request's arguments, for both Rust APIs.
#[macro_export]
macro_rules! build_election {
    ($client:expr, $args:expr, $fields:expr) => {{
        let election = $client
            .election($args.name.as_str())
            .label($args.label.unwrap_or_default())
            .outlast_outage($fields.get("outlast_outage") == Some("1"));
        if let Some(ttl) = $args.ttl { election.ttl(ttl) } else { election }
    }};
}

/// Encodes the response to `changed`.
pub fn leader_fields(leader: Option<fencelock::Holder>) -> Fields {
    let fields = Fields::default().with("leads", u8::from(leader.is_some()));
    match leader {
        Some(leader) => fields.with("label", leader.label).with("fence", leader.fence.unwrap_or(0)),
        None => fields,
    }
}

/// Parses the arguments of `adopt`, which has the lock's name in its text.
///
/// # Errors
///
/// Returns `usage` if an argument is missing, and `invalid_argument` for a damaged text.
pub fn adoption(fields: &Fields) -> Result<(AcquireArgs, &str), DriverError> {
    let text = fields.text("text").map_err(DriverError::usage)?;
    let name = fencelock::detached_name(text).map_err(|e| to_driver_error(&e))?;
    Ok((AcquireArgs::read(&fields.clone().with("name", name))?, text))
}

/// Encodes a lease for the responses to `acquire`, `try` and `held`. Read `at` before `remaining`,
/// so that their sum is never later than the lease's end.
pub fn lease_fields(at: u64, fence: u64, remaining: Duration) -> Fields {
    Fields::default().with("at", at).with("fence", fence).with("remaining", remaining.as_nanos())
}

/// Encodes the response to `inspect`.
pub fn inspection_fields(inspection: &Inspection) -> Fields {
    let fields = Fields::default()
        .with("holders", inspection.holders.len())
        .with("waiters", inspection.waiters);
    let Some(holder) = inspection.holders.first() else {
        return fields;
    };
    let fields = fields.with("foreign", u8::from(holder.foreign)).with("label", &holder.label);
    let fields = fields.with("slot", holder.slot);
    match holder.fence {
        Some(fence) => fields.with("fence", fence),
        None => fields,
    }
}

/// Encodes the response to `list`.
pub fn listing_fields(locks: &[Inspection]) -> Fields {
    let each =
        locks.iter().map(|of| format!("{},{},{};", of.name, of.waiters, of.holders[0].label));
    Fields::default().with("locks", each.collect::<String>())
}

/// Encodes an error in the form that all drivers use.
pub fn to_driver_error(error: &Error) -> DriverError {
    let mut fields = Fields::default()
        .with("code", error.kind().code())
        .with("message", error)
        .with("retryable", u8::from(error.is_retryable()))
        .with("ambiguous", u8::from(error.is_ambiguous()));
    if let Some(lock) = error.lock() {
        fields = fields.with("lock", lock);
    }
    if let Some(reason) = error.loss() {
        fields = fields.with("loss", reason.name());
    }
    if let Some(holder) = error.holder() {
        fields = fields.with("label", &holder.label).with("fence", holder.fence.unwrap_or(0));
    }
    DriverError { kind: error.kind().name().to_owned(), fields }
}

/// Reads every file below `dir`, as a backup in this process would. Errors are ignored: sockets
/// can't be read, and other processes delete files.
pub fn read_files(dir: &Path) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            read_files(&entry.path());
        } else {
            let _ = std::fs::read(entry.path());
        }
    }
}
