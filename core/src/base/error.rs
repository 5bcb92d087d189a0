//! The one list of errors. `conformance/errors.toml` repeats it for every language, and a test
//! compares the two.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::host::Host;
use crate::base::inspection::{Holder, Inspection};

/// The maximum length of an error's description, in bytes. Only quoted user input can exceed it.
const MAX_TEXT_BYTES: usize = 1024;
/// How much of a lock's name an error keeps, in bytes. A valid name is shorter.
const MAX_SHOWN_NAME_BYTES: usize = 520;

/// Shortens `text` to about `max_len` bytes by removing its middle; `None` if it already fits. The end
/// is kept because it says what is wrong with the input quoted before it.
fn truncate_middle(text: &str, max_len: usize) -> Option<String> {
    if text.len() <= max_len {
        return None;
    }
    let mut head = max_len * 3 / 4;
    while !text.is_char_boundary(head) {
        head -= 1;
    }
    let mut tail = text.len() - max_len / 4;
    while !text.is_char_boundary(tail) {
        tail += 1;
    }
    Some(format!("{}…{}", &text[..head], &text[tail..]))
}

/// The result of every fallible call of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kinds of error. Their numbers are the same in every language, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The timeout passed while another client still held the lock.
    AcquireTimeout = 1,
    /// The caller holds this lock already, and would wait for itself.
    WouldDeadlock = 2,
    /// There is nothing to release: never acquired, or released before.
    NotHeld = 3,
    /// The lease ended while it was in use; [`Error::loss`] says why.
    Lost = 4,
    /// The server can't be reached, or can't serve at the moment.
    Unavailable = 5,
    /// The server refused the password, the user or a command.
    Denied = 6,
    /// The caller cancelled the wait.
    Cancelled = 7,
    /// The client was closed.
    Closed = 8,
    /// An argument, an option or the URL is wrong, or conflicts with what the server has.
    InvalidArgument = 9,
    /// This build or this server does not support the requested feature.
    Unsupported = 10,
    /// The server responded with an error.
    Backend = 11,
    /// A bug in fencelock.
    Internal = 12,
}

impl ErrorKind {
    /// Every kind, in the order of the numbers.
    pub const ALL: [Self; 12] = [
        Self::AcquireTimeout,
        Self::WouldDeadlock,
        Self::NotHeld,
        Self::Lost,
        Self::Unavailable,
        Self::Denied,
        Self::Cancelled,
        Self::Closed,
        Self::InvalidArgument,
        Self::Unsupported,
        Self::Backend,
        Self::Internal,
    ];

    /// The number of this kind in every language; never 0, never reused.
    pub const fn code(self) -> i32 {
        self as i32
    }

    /// The name in `conformance/errors.toml`, such as `acquire_timeout`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcquireTimeout => "acquire_timeout",
            Self::WouldDeadlock => "would_deadlock",
            Self::NotHeld => "not_held",
            Self::Lost => "lost",
            Self::Unavailable => "unavailable",
            Self::Denied => "denied",
            Self::Cancelled => "cancelled",
            Self::Closed => "closed",
            Self::InvalidArgument => "invalid_argument",
            Self::Unsupported => "unsupported",
            Self::Backend => "backend",
            Self::Internal => "internal",
        }
    }
}

/// Why a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LossReason {
    /// The lease ended before it could be renewed.
    Expired = 1,
    /// The server no longer has the lease: released by
    /// [`force_release`](crate::Client::force_release), deleted or forgotten.
    Refused = 2,
    /// The lease was held for `max_hold`.
    MaxHold = 3,
    /// The client was closed.
    Closed = 4,
    /// The process forked; the lease stays with the parent.
    Forked = 5,
    /// The session with `ZooKeeper` ended.
    Session = 6,
    /// Another server took over, and does not know of the lease.
    FailedOver = 7,
}

impl LossReason {
    /// Every reason, in the order of the numbers.
    pub const ALL: [Self; 7] = [
        Self::Expired,
        Self::Refused,
        Self::MaxHold,
        Self::Closed,
        Self::Forked,
        Self::Session,
        Self::FailedOver,
    ];

    /// The name in `conformance/errors.toml`, such as `max_hold`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Refused => "refused",
            Self::MaxHold => "max_hold",
            Self::Closed => "closed",
            Self::Forked => "forked",
            Self::Session => "session",
            Self::FailedOver => "failed_over",
        }
    }

    /// The description of this loss, for an error message.
    const fn description(self) -> &'static str {
        match self {
            Self::Expired => "the lease ended before it could be renewed",
            Self::Refused => {
                "the server no longer has this lease: released by force, deleted, or forgotten in \
                 a restart or a fail-over of the server"
            }
            Self::MaxHold => "the lease was held for max_hold",
            Self::Closed => "the client was closed",
            Self::Forked => "the lease belongs to the parent of this forked process",
            Self::Session => "the session with ZooKeeper ended",
            Self::FailedOver => "another server took over, and does not know of this lease",
        }
    }
}

/// Distinguishes errors of the same kind. Match on this, and not on the message, which may change.
/// The numbers are the same in every language, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorDetail {
    /// [`Denied`](ErrorKind::Denied): Redis accepted the login, but the user lacks a permission.
    NoPermission = 1,
    /// [`AcquireTimeout`](ErrorKind::AcquireTimeout): nobody holds the lock on PostgreSQL. The
    /// transaction of its last holder is still open, or another waiter is first.
    OpenTransaction = 2,
}

impl ErrorDetail {
    /// The name in every language, such as `no_permission`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoPermission => "no_permission",
            Self::OpenTransaction => "open_transaction",
        }
    }
}

/// An error: what happened, to which lock, and what to do.
///
/// An error never shows a password or an owner token.
#[derive(Clone)]
#[cfg_attr(any(test, feature = "model"), derive(PartialEq, Eq, Hash))]
pub struct Error(Box<Inner>);

#[derive(Clone)]
#[cfg_attr(any(test, feature = "model"), derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Inner {
    kind: ErrorKind,
    lock: Option<String>,
    what: String,
    advice: &'static str,
    retryable: bool,
    ambiguous: bool,
    is_refusal: bool,
    is_backlog: bool,
    /// Whether the error is about a set as a whole, so that it names no lock.
    is_about_set: bool,
    /// If the server is in a recovery pause, how long that still lasts.
    pause_left: Option<Duration>,
    loss: Option<LossReason>,
    detail: Option<ErrorDetail>,
    outage_code: Option<&'static str>,
    elsewhere: Option<Redirect>,
    inspection: Option<Arc<Inspection>>,
}

/// The response of a cluster node that can't serve the requested lock, at least for now.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Redirect {
    /// The server is part of a cluster, whose slot map says which node has the lock.
    InCluster,
    /// Another node owns the lock's slot (`MOVED`).
    Moved { slot: usize, to: Host },
    /// The slot is migrating to this node, which serves requests preceded by `ASKING`.
    Moving(Host),
    /// Some of the lock's keys have already migrated, so no node has all of them.
    Split,
    /// No node of the cluster currently serves the lock's slot.
    Nowhere,
}

impl Error {
    /// Creates an error from what happened and advice on what to do.
    pub(crate) fn new(kind: ErrorKind, what: impl Into<String>, advice: &'static str) -> Self {
        let what = what.into();
        Self(Box::new(Inner {
            kind,
            lock: None,
            what: truncate_middle(&what, MAX_TEXT_BYTES).unwrap_or(what),
            advice,
            retryable: matches!(kind, ErrorKind::AcquireTimeout | ErrorKind::Unavailable),
            ambiguous: false,
            is_refusal: false,
            is_backlog: false,
            is_about_set: false,
            pause_left: None,
            loss: None,
            detail: None,
            outage_code: None,
            elsewhere: None,
            inspection: None,
        }))
    }

    pub(crate) fn invalid(what: impl Into<String>, advice: &'static str) -> Self {
        Self::new(ErrorKind::InvalidArgument, what, advice)
    }

    pub(crate) fn closed() -> Self {
        Self::new(ErrorKind::Closed, "the client was closed", "connect a new client")
    }

    pub(crate) fn unavailable(what: impl Into<String>) -> Self {
        Self::new(
            ErrorKind::Unavailable,
            what,
            "check that the server runs and can be reached, then try again",
        )
    }

    /// The error of a request that was never sent, although its server answers.
    pub(crate) fn backlog(count: usize) -> Self {
        let mut error = Self::new(
            ErrorKind::Unavailable,
            format!(
                "the request could not be sent in time, as this client has a backlog of {count} for the server"
            ),
            "try again later; if this lasts, make fewer calls at once, or give them more time",
        );
        error.0.is_backlog = true;
        error
    }

    /// As [`backlog`](Self::backlog), with the server's `refusal` of another request as its cause.
    pub(crate) fn backlog_after(refusal: &Self, count: usize) -> Self {
        let mut error = Self::backlog(count);
        error.0.what = format!(
            "the request timed out in this client's backlog of {count}, as earlier requests were refused: {}",
            refusal.0.what
        );
        error.0.advice = refusal.0.advice;
        error.0.outage_code = refusal.0.outage_code;
        error
    }

    /// Makes the error of a server's outage that of a request which was still waiting to be sent.
    #[must_use]
    pub(crate) fn behind_backlog(mut self, count: usize) -> Self {
        self.0.what = format!("{}, and this client has a backlog of {count} for it", self.0.what);
        self
    }

    pub(crate) fn is_backlog(&self) -> bool {
        self.0.is_backlog
    }

    pub(crate) fn lost(reason: LossReason) -> Self {
        let mut error = Self::new(
            ErrorKind::Lost,
            reason.description(),
            "stop the protected work; pass the fencing token to the resource, so that it can \
             reject late writes",
        );
        error.0.loss = Some(reason);
        error
    }

    pub(crate) fn not_held(what: impl Into<String>) -> Self {
        Self::new(
            ErrorKind::NotHeld,
            what,
            "release each lease only once, from the caller that acquired it",
        )
    }

    /// The error of a call on a set that has no lease left.
    pub(crate) fn set_released() -> Self {
        Self::not_held("all leases of the set were released before")
    }

    /// Keeps [`at`](Self::at) from blaming one lock for a mistake in the whole set.
    #[must_use]
    pub(crate) fn about_set(mut self) -> Self {
        self.0.is_about_set = true;
        self
    }

    /// Adds the lock's name, unless the error already has one, or is about a whole set.
    #[must_use]
    pub(crate) fn at(mut self, lock: &str) -> Self {
        let shown = || {
            let lock = super::shown_names::shown_name(lock);
            truncate_middle(lock, MAX_SHOWN_NAME_BYTES).unwrap_or_else(|| lock.to_owned())
        };
        if !self.0.is_about_set {
            self.0.lock.get_or_insert_with(shown);
        }
        self
    }

    /// Marks the error as ambiguous: the command may have been executed.
    #[must_use]
    pub(crate) fn maybe_done(mut self) -> Self {
        self.0.ambiguous = true;
        self
    }

    /// Marks the error as a refusal, which the server sent instead of executing the command.
    /// It is still ambiguous, as a proxy may send it after the command was executed.
    #[must_use]
    pub(crate) fn refused(mut self) -> Self {
        self.0.is_refusal = true;
        self.maybe_done()
    }

    /// Whether the error is a [refusal](Self::refused), so that its request is no longer in flight.
    pub(crate) fn is_refusal(&self) -> bool {
        self.0.is_refusal
    }

    /// Marks the error as that of a recovery pause, in which the server is available.
    #[must_use]
    pub(crate) fn in_pause(mut self, left: Duration) -> Self {
        self.0.pause_left = Some(left);
        self
    }

    pub(crate) fn is_pause(&self) -> bool {
        self.0.pause_left.is_some()
    }

    /// How long the recovery pause that has caused this error still lasted.
    pub(crate) fn pause_left(&self) -> Option<Duration> {
        self.0.pause_left
    }

    /// Clears the ambiguous flag, for a caller whose command was never sent.
    #[must_use]
    pub(crate) fn not_done(mut self) -> Self {
        self.0.ambiguous = false;
        self
    }

    /// Marks the error as retryable: the same call may succeed later.
    #[must_use]
    pub(crate) fn retryable(mut self) -> Self {
        self.0.retryable = true;
        self
    }

    /// Marks the error as permanent: a retry of the same call would fail too.
    #[must_use]
    pub(crate) fn permanent(mut self) -> Self {
        self.0.retryable = false;
        self
    }

    /// Attaches the server's cluster redirect.
    #[must_use]
    pub(crate) fn with_redirect(mut self, elsewhere: Redirect) -> Self {
        self.0.elsewhere = Some(elsewhere);
        self
    }

    /// The cluster redirect, if the server that got the request does not have the lock.
    pub(crate) fn elsewhere(&self) -> Option<&Redirect> {
        self.0.elsewhere.as_ref()
    }

    /// Whether the lock's keys are split between two nodes by a slot migration.
    pub(crate) fn is_split_by_migration(&self) -> bool {
        self.0.elsewhere == Some(Redirect::Split)
    }

    /// Attaches an [`ErrorDetail`].
    #[must_use]
    pub(crate) fn with_detail(mut self, detail: ErrorDetail) -> Self {
        self.0.detail = Some(detail);
        self
    }

    /// Attaches the [`outage_code`](Self::outage_code).
    #[must_use]
    pub(crate) fn with_outage_code(mut self, code: Option<&'static str>) -> Self {
        self.0.outage_code = code;
        self
    }

    /// Attaches the state of the lock at a timeout.
    #[must_use]
    pub(crate) fn with_inspection(mut self, inspection: Arc<Inspection>) -> Self {
        self.0.inspection = Some(inspection);
        self
    }

    /// Replaces the advice.
    #[must_use]
    pub(crate) fn advise(mut self, advice: &'static str) -> Self {
        self.0.advice = advice;
        self
    }

    /// Replaces the description of what happened.
    #[must_use]
    pub(crate) fn with_message(mut self, what: String) -> Self {
        self.0.what = what;
        self
    }

    /// What happened, without the lock and the advice.
    pub(crate) fn what(&self) -> &str {
        &self.0.what
    }

    /// Creates an error of this kind, as for a test double. A [`Lost`](ErrorKind::Lost) error gets
    /// the reason [`LossReason::Expired`].
    ///
    /// ```
    /// use fencelock::{Error, ErrorKind};
    /// let error = Error::from_kind(ErrorKind::Unavailable).with_text("the server is down");
    /// assert!(error.is_retryable());
    /// ```
    pub fn from_kind(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Lost => Self::lost(LossReason::Expired),
            _ => Self::new(kind, kind.name(), ""),
        }
    }

    /// Creates the error of a lease that was lost for this reason, as for a test double.
    pub fn from_loss(reason: LossReason) -> Self {
        Self::lost(reason)
    }

    /// Replaces the description of what happened, and the advice, by this text.
    #[must_use]
    pub fn with_text(self, text: impl Into<String>) -> Self {
        self.with_message(text.into()).advise("")
    }

    /// The kind, for a `match`.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The name of the lock that the error concerns, if any.
    pub fn lock(&self) -> Option<&str> {
        self.0.lock.as_deref()
    }

    /// The lock's holder when an acquire timed out; the first holder if there were several.
    ///
    /// `None` unless the kind is [`ErrorKind::AcquireTimeout`]. Also `None` if the lock had just become
    /// free, or the server did not name the holder within 200 ms.
    pub fn holder(&self) -> Option<&Holder> {
        self.inspection()?.holder.as_ref()
    }

    /// All holders, and the number of waiters, if the error has a [`holder`](Self::holder).
    pub fn inspection(&self) -> Option<&Inspection> {
        self.0.inspection.as_deref()
    }

    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        self.0.retryable
    }

    /// Whether the command may have been executed: no response arrived, a script stopped halfway,
    /// or the error may come from a proxy that had forwarded the command.
    pub fn is_ambiguous(&self) -> bool {
        self.0.ambiguous
    }

    /// The reason why the lease was lost; `None` unless the kind is [`ErrorKind::Lost`].
    pub fn loss(&self) -> Option<LossReason> {
        self.0.loss
    }

    /// The detail that distinguishes this error from others of its kind; `None` for most errors.
    pub fn detail(&self) -> Option<ErrorDetail> {
        self.0.detail
    }

    /// The code by which a Redis server has said that it can't serve, such as `OOM`. A drop-in
    /// chooses its library's error by it.
    #[doc(hidden)]
    pub fn outage_code(&self) -> Option<&'static str> {
        self.0.outage_code
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(lock) = &self.0.lock {
            write!(f, "lock {lock:?}: ")?;
        }
        match self.0.advice {
            "" => f.write_str(&self.0.what),
            advice => write!(f, "{}; {advice}", self.0.what),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({self})", self.0.kind.name())
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_each_kind_can_be_made_with_or_without_a_text() {
        for kind in ErrorKind::ALL {
            let error = Error::from_kind(kind);
            assert_eq!((error.kind(), error.loss().is_some()), (kind, kind == ErrorKind::Lost));
            assert_eq!(error.with_text("a text").to_string(), "a text");
        }
        assert_eq!(Error::from_kind(ErrorKind::NotHeld).to_string(), "not_held");
        assert_eq!(Error::from_loss(LossReason::MaxHold).loss(), Some(LossReason::MaxHold));
    }

    #[test]
    fn long_input_is_truncated_in_the_message() {
        let long = "é".repeat(1_000_000);
        let error = Error::invalid(format!("{long} is no time"), "give one").at(&long);
        let message = error.to_string();
        assert!(
            message.len() < 2_000
                && message.contains('…')
                && message.ends_with("is no time; give one")
        );
        assert!(error.lock().unwrap().len() < 600);
        let name = "n".repeat(512);
        assert_eq!(Error::closed().at(&name).lock(), Some(&*name));
    }

    #[test]
    fn a_lease_that_the_server_has_forgotten_names_a_restart_as_a_cause() {
        assert!(Error::lost(LossReason::Refused).to_string().contains("restart"));
    }
}
