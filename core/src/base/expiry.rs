//! Locks with a fixed expiry: their options, and the actions that an owner token allows.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::{MAX_TTL, MIN_TTL};

/// How long a waiter has, at most, to claim a lock with a fixed expiry. A waiter that is stopped or
/// disconnected blocks the others for this long.
pub(crate) const OFFER: Duration = Duration::from_secs(10);
/// The longest expiry in ms: the largest integer that the server's Lua scripts represent exactly.
pub(crate) const MAX_EXPIRY_MS: u64 = (1 << 53) - 1;

/// When a lock that is not renewed expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expiry {
    /// The lock expires after this duration.
    After(Duration),
    /// Never: the lock is held until it is released.
    Never,
}

impl Expiry {
    /// Converts `ms` to an expiry; infinity gives `Never`. A negative number or NaN gives a duration
    /// that every call rejects.
    pub fn from_millis(ms: f64) -> Self {
        if ms == f64::INFINITY { Self::Never } else { Self::After(duration(ms)) }
    }

    /// Rejects a duration that no server can store.
    pub(crate) fn check(self) -> Result<()> {
        match self {
            Self::After(time) if time.is_zero() || time.as_millis() > MAX_EXPIRY_MS.into() => {
                Err(Error::invalid(
                    format!("the expiry is {time:?}"),
                    "give a time above 0 and below 2^53 ms, or no expiry",
                ))
            }
            _ => Ok(()),
        }
    }

    /// The TTL of a lease that comes closest to this expiry.
    pub(crate) fn ttl(self) -> Duration {
        match self {
            Self::After(time) => time.clamp(MIN_TTL, MAX_TTL),
            Self::Never => MAX_TTL,
        }
    }

    /// Converts the expiry to a TTL, for a backend that emulates a fixed expiry with a lease.
    pub(crate) fn as_lease(self) -> Result<Duration> {
        match self {
            Self::After(time) if time <= MAX_TTL => Ok(time),
            Self::After(_) => Err(needs_redis("an expiry above 24 h")),
            Self::Never => Err(needs_redis("a lock without an expiry")),
        }
    }
}

fn duration(ms: f64) -> Duration {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    if ms >= 0.0 { Duration::from_millis(ms.round() as u64) } else { Duration::MAX }
}

/// The error for a feature that needs [`ExpirySupport::Stored`].
pub(crate) fn needs_redis(feature: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("{feature} works only for an exclusive lock on Redis or Valkey"),
        "use such a lock, or do without it",
    )
}

/// How a backend keeps a lock with a fixed expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExpirySupport {
    /// The server stores any token with any expiry, if the lock is exclusive.
    Stored,
    /// As a lease that can be extended with its owner token, by 24 h at most.
    Lease,
    /// As a lease that ends with its client's session, so that its token is of no use to others.
    Session,
}

/// The value of a lock's key: a token that the caller chose, or a random one. It is a secret, which
/// `Debug` hides.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct StoredToken(Arc<[u8]>);

impl StoredToken {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for StoredToken {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for StoredToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoredToken(..)")
    }
}

/// An action on a lock, performed only if the given token holds the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenAction {
    /// Changes nothing.
    Check,
    /// Releases the lock, and hands it to the first waiter.
    Release,
    /// Sets, shortens or removes the expiry. Zero releases the lock.
    Set(Expiry),
    /// Adds this many ms to the expiry, or subtracts them if negative. Has no effect on a lock
    /// without an expiry, or if no time would be left.
    Add(i64),
    /// Extends a lease to at least this time from now, 50 ms to 24 h. Never shortens the lease.
    AtLeast(Duration),
    /// Releases the lock by force if its holder has this [`id`](crate::Holder::id), which is given
    /// in place of a token.
    ReleaseHolder,
    /// Sets the expiry to this time above zero. A lock without an expiry stays as it is.
    Replace(Duration),
}

impl TokenAction {
    /// Decodes an action from its number, which all languages share, and its time in ms, if any.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for an unknown number, or for a time to add that is not finite.
    pub fn from_number(number: u32, ms: f64) -> Result<Self> {
        Ok(match number {
            0 => Self::Check,
            1 => Self::Release,
            2 => Self::Set(Expiry::from_millis(ms)),
            #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
            3 if ms.is_finite() => Self::Add(ms.round() as i64),
            3 => return Err(Error::invalid("the time to add is not finite", "give a number")),
            4 => Self::AtLeast(duration(ms)),
            5 => Self::ReleaseHolder,
            6 => Self::Replace(duration(ms)),
            _ => return Err(Error::invalid(format!("the action is {number}"), "give 0 to 6")),
        })
    }
}
