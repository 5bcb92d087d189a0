//! The recovery pause on Redis: the time after a restart or a fail-over in which no lock is granted,
//! so that holders can restore the leases that the server has lost.

use std::time::Duration;

use crate::base::error::{Error, Result};

/// The longest that the default pause can become. `lua/pause.lua` has the same number.
pub(crate) const LONGEST_DEFAULT_PAUSE: Duration = Duration::from_secs(10);
/// A call waits for a pause, instead of failing, if at most this much of it is left, and may outlast its
/// timeout by as much. That is the 1.1 s with which `lua/pause.lua` begins a pause, and a margin for
/// the client's clock.
pub(crate) const AWAITED_PAUSE: Duration = Duration::from_millis(1200);
/// How long after a pause's end the server may take to confirm it. After that, the cause of
/// a delay is a silent server, and no longer the pause.
pub(crate) const PAUSE_END_GRACE: Duration = Duration::from_millis(500);
/// How soon a holder tries again to reach its server, so that it is back within the default pause.
pub(crate) const RETURN_INTERVAL: Duration = Duration::from_millis(100);

/// How long a client's recovery pause is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum RecoveryPause {
    /// The user has turned the pause off, or the backend is not Redis.
    #[default]
    Off,
    /// The default on Redis: about 1 s, and longer if returning clients ask for that.
    Short,
    /// The user's `recovery_pause`, which no TTL may exceed.
    Fixed(Duration),
}

impl RecoveryPause {
    /// Reads the option `recovery_pause`.
    pub(crate) fn of_length(length: Duration) -> Result<Self> {
        if length.is_zero() {
            Ok(Self::Off)
        } else if (Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&length) {
            Ok(Self::Fixed(length))
        } else {
            Err(Error::invalid(
                format!("recovery_pause is {length:?}"),
                "give your longest TTL, from 1 s to 1 h, or 0 for no pause (is the unit right?)",
            ))
        }
    }

    /// The length that the user has chosen.
    pub(crate) fn fixed_length(self) -> Option<Duration> {
        if let Self::Fixed(length) = self { Some(length) } else { None }
    }

    /// How long a pause can last; `None` if there is none.
    pub(crate) fn longest(self) -> Option<Duration> {
        if self == Self::Short { Some(LONGEST_DEFAULT_PAUSE) } else { self.fixed_length() }
    }
}
