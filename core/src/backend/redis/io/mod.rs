//! Sockets, and the code that moves their bytes: the [`Wire`](super::wire::Wire) of a connection
//! says which.

pub(super) mod blocking;
pub(super) mod connect;
pub(super) mod conversation;
pub(super) mod event_loop;
#[cfg_attr(windows, path = "patience_windows.rs")]
mod patience;
pub(super) mod socket;
pub(super) mod waiting;

use super::wire::Times;
use crate::base::clock::Moment;

/// The times of a request that is sent now.
pub(super) fn until(deadline: Moment) -> Times {
    Times { sent: Moment::now(), deadline }
}
