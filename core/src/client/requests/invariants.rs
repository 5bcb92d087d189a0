//! The invariants of the table of requests; see [`crate::client::invariants`].

use super::{InFlight, Requests, Sender};
use crate::client::invariants::{Checked, same};
use crate::protocol::RequestId;

impl Requests {
    /// Looks a request up for a check, which must not change it.
    pub(in crate::client) fn peek(&self, id: RequestId) -> Option<&InFlight> {
        self.in_flight.get(&id)
    }

    pub(in crate::client) fn check_invariants(&self, is_file: bool) -> Checked {
        let shared = self.all().filter(|request| request.lane.is_none() && !is_file);
        let releases = shared.filter(|request| request.sender == Sender::Unawaited).count();
        same("Requests::shared_releases", &(self.shared_releases as usize), &releases)
    }
}
