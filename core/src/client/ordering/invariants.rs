//! The invariants of the counters for order; see [`crate::client::invariants`].

use super::{CountedIn, Order};
use crate::client::invariants::{Checked, none, same};
use crate::client::requests::{Entry, Requests};
use crate::client::send::Sender;

impl Order {
    pub(in crate::client) fn check_invariants(
        &self,
        requests: &Requests,
        is_file: bool,
    ) -> Checked {
        let count = |is_counted: &dyn Fn(CountedIn) -> bool| {
            requests.all().filter(|request| is_counted(*request.counted_in)).count()
        };
        let is_shared_release = |request: &&Entry| {
            request.sender == Sender::Unawaited && request.lane.is_none() && !is_file
        };
        let releases = requests.all().filter(is_shared_release).count();
        same("Order::shared_releases", &(self.shared_releases as usize), &releases)?;
        let delayed = count(&|counted_in| counted_in.is_delayed_attempt);
        same("Order::delayed_attempts", &*self.delayed_attempts, &delayed)?;
        for (server, joins) in self.joins_on_lanes.iter() {
            let recounted = count(&|counted_in| counted_in.joins_on_lane_to == Some(*server));
            same("Order::joins_on_lanes", joins, &recounted)?;
        }
        let ended = self.diverted.iter().find(|(_, id)| requests.get(**id).is_none());
        none("Order::diverted names a request that has ended", ended)
    }
}
