//! Locks with a fixed expiry: their options, and what a token can do to them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::{MAX_TTL, MIN_TTL};

/// The longest time for which a waiter is offered a lock with a fixed expiry. A waiter that is
/// stopped or cut off blocks the others for so long.
pub(crate) const OFFER: Duration = Duration::from_secs(10);
/// The longest expiry in ms. The server's scripts compute exactly up to here.
pub(crate) const MAX_EXPIRY_MS: u64 = (1 << 53) - 1;

/// When a lock ends that nobody renews.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expiry {
    /// After this time.
    After(Duration),
    /// Only at its release.
    Never,
}

impl Expiry {
    /// The expiry after `ms`, or none for infinity. A negative number and NaN become a time that
    /// every call refuses.
    pub fn from_millis(ms: f64) -> Self {
        if ms == f64::INFINITY { Self::Never } else { Self::After(duration(ms)) }
    }

    /// Refuses a time that no server can store.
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

    /// The expiry as a TTL, where a lease has to stand for it.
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
pub(crate) enum ExpirySupport {
    /// The server stores any token with any expiry, if the lock is exclusive.
    Stored,
    /// As a lease that its owner token can prolong, for 24 h at most.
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

/// What to do to a lock if a token holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenAction {
    /// Changes nothing.
    Check,
    /// Releases the lock, and hands it to the first waiter.
    Release,
    /// Sets, shortens or removes the expiry. Zero releases the lock.
    Set(Expiry),
    /// Adds so many ms to the expiry, or takes them off. A lock without an expiry stays as it is.
    Add(i64),
    /// Keeps a lease for this time from now on, 50 ms to 24 h, or longer if it was before.
    AtLeast(Duration),
    /// Releases the lock by force if its holder has this [`id`](crate::Holder::id), which is given
    /// in place of a token.
    ReleaseHolder,
}

impl TokenAction {
    /// The action that has this number in every language, with its time in ms if it has one.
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
            _ => return Err(Error::invalid(format!("the action is {number}"), "give 0 to 5")),
        })
    }
}
