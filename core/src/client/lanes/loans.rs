//! Lends a lane to one thread at a time, which uses its socket without the client's mutex. An
//! event loop's lane is lent only to the background thread, to be read while that loop is blocked.

use super::{LaneOutput, LaneUser, Stage, Subscription};
use crate::base::clock::Moment;
use crate::base::impossible::impossible;
use crate::client::Client;
use crate::protocol::{ConnectionId, RequestId};

/// How many bytes a socket accepts without blocking, if all earlier requests have their responses.
/// That is half of the smallest send buffer that Linux allows.
const SAFE_WRITE_BYTES: usize = 2048;

/// Why a lane is lent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Loan {
    None,
    /// To write its bytes, if it has any.
    Write,
    /// To read what has arrived, as a request may be late.
    Check,
    /// To wait for this response. If the thread `stays`, it then waits for the grant.
    Response {
        id: RequestId,
        stays: bool,
    },
    /// To wait for a grant on the lane's subscription.
    Grant,
}

/// What a borrower does next. Each duty begins with writing the bytes that came with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    /// Only write. Unless the write `is_small`, the socket must be kept from blocking.
    Write { is_small: bool },
    /// Read without blocking, and call [`Client::check_lane`].
    Check,
    /// Block until bytes come. Call [`Client::check_lane`] whenever a read times
    /// out, so that a late request fails.
    Read,
    /// Block until bytes come or the call ends, which another thread may notice first.
    Listen,
}

impl Client {
    pub(super) fn lend(&mut self, connection: ConnectionId, loan: Loan) {
        let Some(open) = self.lanes.open.get_mut(&connection) else {
            return impossible!("a lane is lent that is not open");
        };
        let was_free = std::mem::replace(&mut open.loan, loan) == Loan::None;
        let output = match open.user {
            LaneUser::Thread => {
                LaneOutput::Lend { for_call: matches!(loan, Loan::Response { .. }) }
            }
            LaneUser::Loop(_) => LaneOutput::Read,
        };
        if was_free {
            self.lane_output(connection, output);
        }
        self.settle_lane(connection);
    }

    /// Appends a borrowed lane's bytes to `out`, and returns the borrower's next duty. `None` ends
    /// the loan: put the socket back before the next output.
    pub(crate) fn poll_lane(
        &mut self,
        connection: ConnectionId,
        out: &mut Vec<u8>,
        now: Moment,
    ) -> Option<Duty> {
        self.now = now;
        // A lane that is no longer open has no duties.
        let open = self.lanes.open.get_mut(&connection)?;
        open.lane.transmit(out);
        Some(match open.loan {
            Loan::Check => Duty::Check,
            _ if open.held_release.is_some() => Duty::Check,
            Loan::Response { .. } => Duty::Read,
            Loan::Grant if open.is_listening() => Duty::Listen,
            _ if !out.is_empty() => {
                Duty::Write { is_small: open.in_flight <= 1 && out.len() <= SAFE_WRITE_BYTES }
            }
            _ => {
                open.loan = Loan::None;
                self.settle_lane(connection);
                return None;
            }
        })
    }

    /// Notes that a borrower no longer blocks for its call, which has ended, was cancelled, or goes
    /// on in the background. Its remaining duties don't block.
    pub(crate) fn stop_waiting_on(&mut self, connection: ConnectionId) {
        if let Some(open) = self.lanes.open.get_mut(&connection) {
            open.loan = Loan::Write;
        }
    }

    /// Lends a lane to a call's thread again, if its response is still due there and no other
    /// thread has borrowed the lane. Otherwise the call goes on in the background.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn resume_waiting(&mut self, call: crate::base::ids::CallId, now: Moment) {
        self.now = now;
        if let Some((id, connection)) = self.requests.on_lane_for(call)
            && self.lanes.open.get(&connection).is_some_and(|open| open.loan == Loan::None)
        {
            self.lend(connection, Loan::Response { id, stays: true });
        }
    }

    /// Appends the bytes of an event loop's lane to `out`.
    pub(crate) fn transmit_lane(&mut self, connection: ConnectionId, out: &mut Vec<u8>) {
        if let Some(open) = self.lanes.open.get_mut(&connection) {
            open.lane.transmit(out);
        }
    }

    /// Whether this is a lane for threads that none of them has borrowed.
    #[cfg(feature = "model")]
    pub(crate) fn is_lane_unread(&self, connection: ConnectionId) -> bool {
        let open = self.lanes.open.get(&connection);
        open.is_some_and(|open| open.user == LaneUser::Thread && open.loan == Loan::None)
    }

    /// Whether a lane expects neither a response nor a message.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn is_lane_idle(&self, connection: ConnectionId) -> bool {
        let open = self.lanes.open.get(&connection);
        open.is_none_or(|open| !open.lane.is_busy() && open.subscription == Subscription::None)
    }
}

impl super::Open {
    /// Whether a message may come on this lane.
    fn is_listening(&self) -> bool {
        self.stage == Stage::Serving
            && self.lane.is_usable()
            && matches!(self.subscription, Subscription::Requested | Subscription::Confirmed)
    }
}
