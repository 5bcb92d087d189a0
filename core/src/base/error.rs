//! The one list of errors. `conformance/errors.toml` repeats it for every language, and a test
//! compares the two.

use std::fmt;

use crate::base::url::Host;

/// The longest text about what happened, in bytes. Only repeated input makes a text longer.
const LONGEST_TEXT: usize = 1024;
/// How much of a lock's name an error keeps, in bytes. A valid name is shorter.
const LONGEST_NAME: usize = 520;

/// A text without its middle; `None` if it is short enough. Its end is kept, as it says what is
/// wrong with the input before it.
fn cut_short(text: &str, most: usize) -> Option<String> {
    if text.len() <= most {
        return None;
    }
    let mut head = most * 3 / 4;
    while !text.is_char_boundary(head) {
        head -= 1;
    }
    let mut tail = text.len() - most / 4;
    while !text.is_char_boundary(tail) {
        tail += 1;
    }
    Some(format!("{}…{}", &text[..head], &text[tail..]))
}

/// The result of every fallible call of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// The kinds of error. Their numbers are the same in every language, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The time to wait was over, and another client still held the lock.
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
    /// The caller gave up the wait.
    Cancelled = 7,
    /// The client was closed.
    Closed = 8,
    /// An argument, an option or the URL is wrong. Nothing was sent.
    InvalidArgument = 9,
    /// This build or this server lacks what was asked for.
    Unsupported = 10,
    /// The server answered with an error.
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

    /// What happened, as a half sentence.
    const fn story(self) -> &'static str {
        match self {
            Self::Expired => "the lease ended before it could be renewed",
            Self::Refused => {
                "the server no longer has this lease: released by force_release, deleted or \
                 forgotten"
            }
            Self::MaxHold => "the lease was held for max_hold",
            Self::Closed => "the client was closed",
            Self::Forked => "the lease belongs to the parent of this forked process",
            Self::Session => "the session with ZooKeeper ended",
            Self::FailedOver => "another server took over, and does not know of this lease",
        }
    }
}

/// What sets an error apart from others of its kind, for programs: the text of an error may change.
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
struct Inner {
    kind: ErrorKind,
    lock: Option<String>,
    what: String,
    advice: &'static str,
    retryable: bool,
    ambiguous: bool,
    loss: Option<LossReason>,
    detail: Option<ErrorDetail>,
    elsewhere: Option<Elsewhere>,
}

/// What a server answers if it does not have the lock that it was asked for, or not now. Then
/// nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Elsewhere {
    /// The server belongs to a cluster, whose map says where the lock is.
    InCluster,
    /// Another server has the lock.
    Moved { slot: usize, to: Host },
    /// The lock is moving to another server, which serves requests that come behind ASKING.
    Moving(Host),
    /// Some of the lock's keys have moved to another server already, so none has them all.
    Split,
    /// No server of the cluster has the lock now.
    Nowhere,
}

impl Error {
    /// An error of a kind: what happened, and what to do.
    pub(crate) fn new(kind: ErrorKind, what: impl Into<String>, advice: &'static str) -> Self {
        let what = what.into();
        Self(Box::new(Inner {
            kind,
            lock: None,
            what: cut_short(&what, LONGEST_TEXT).unwrap_or(what),
            advice,
            retryable: matches!(kind, ErrorKind::AcquireTimeout | ErrorKind::Unavailable),
            ambiguous: false,
            loss: None,
            detail: None,
            elsewhere: None,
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

    pub(crate) fn lost(reason: LossReason) -> Self {
        let mut error = Self::new(
            ErrorKind::Lost,
            reason.story(),
            "stop the protected work; pass lease.fence to the resource, so that it can reject late \
             writes",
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

    /// The same error, naming the lock.
    #[must_use]
    pub(crate) fn at(mut self, lock: &str) -> Self {
        let shown = || cut_short(lock, LONGEST_NAME).unwrap_or_else(|| lock.to_owned());
        self.0.lock.get_or_insert_with(shown);
        self
    }

    /// The same error, marked: the command may have been carried out.
    #[must_use]
    pub(crate) fn maybe_done(mut self) -> Self {
        self.0.ambiguous = true;
        self
    }

    /// The same error for a caller whose command was not sent at all.
    #[must_use]
    pub(crate) fn not_done(mut self) -> Self {
        self.0.ambiguous = false;
        self
    }

    /// The same error, marked: the same call may succeed later.
    #[must_use]
    pub(crate) fn may_pass(mut self) -> Self {
        self.0.retryable = true;
        self
    }

    /// The same error, marked: the same call won't succeed later, and need not be tried again.
    #[must_use]
    pub(crate) fn wont_pass(mut self) -> Self {
        self.0.retryable = false;
        self
    }

    /// The same error, with what the server said of where the lock is.
    #[must_use]
    pub(crate) fn with_elsewhere(mut self, elsewhere: Elsewhere) -> Self {
        self.0.elsewhere = Some(elsewhere);
        self
    }

    /// Where the lock is, if the server that was asked does not have it. Then nothing was done.
    pub(crate) fn elsewhere(&self) -> Option<&Elsewhere> {
        self.0.elsewhere.as_ref()
    }

    /// Whether the lock is just moving from one server to another.
    pub(crate) fn is_of_move(&self) -> bool {
        self.0.elsewhere == Some(Elsewhere::Split)
    }

    /// The same error with this detail.
    #[must_use]
    pub(crate) fn with_detail(mut self, detail: ErrorDetail) -> Self {
        self.0.detail = Some(detail);
        self
    }

    /// The same error with other advice.
    #[must_use]
    pub(crate) fn advise(mut self, advice: &'static str) -> Self {
        self.0.advice = advice;
        self
    }

    /// The same error in other words.
    #[cfg(not(target_family = "wasm"))]
    #[must_use]
    pub(crate) fn retold(mut self, what: String) -> Self {
        self.0.what = what;
        self
    }

    /// What happened, without the lock and the advice.
    pub(crate) fn what(&self) -> &str {
        &self.0.what
    }

    /// The kind, for a `match`.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// The lock that the error is about, if it is about one.
    pub fn lock(&self) -> Option<&str> {
        self.0.lock.as_deref()
    }

    /// Whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        self.0.retryable
    }

    /// Whether the command may have been carried out: its answer never came, a proxy failed, or a
    /// script stopped half-way.
    pub fn is_ambiguous(&self) -> bool {
        self.0.ambiguous
    }

    /// The reason why the lease was lost; `None` unless the kind is [`ErrorKind::Lost`].
    pub fn loss(&self) -> Option<LossReason> {
        self.0.loss
    }

    /// What sets the error apart from others of its kind; `None` for most errors.
    pub fn detail(&self) -> Option<ErrorDetail> {
        self.0.detail
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(lock) = &self.0.lock {
            write!(f, "lock {lock:?}: ")?;
        }
        write!(f, "{}; {}", self.0.what, self.0.advice)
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
    fn input_of_any_length_is_told_shortly() {
        let long = "é".repeat(1_000_000);
        let error = Error::invalid(format!("{long} is no time"), "give one").at(&long);
        let told = error.to_string();
        assert!(told.len() < 2_000 && told.contains('…') && told.ends_with("is no time; give one"));
        assert!(error.lock().unwrap().len() < 600);
        let name = "n".repeat(512);
        assert_eq!(Error::closed().at(&name).lock(), Some(&*name));
    }
}
