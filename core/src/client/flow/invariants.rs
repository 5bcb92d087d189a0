//! The invariants of flow control; see [`crate::client::invariants`].

use super::order::locks_of;
use super::{Flow, Permit, Server};
use crate::client::invariants::{Checked, none, same};
use crate::client::requests::Requests;
use crate::decisions::machine::Priority;

impl Flow {
    pub(in crate::client) fn check_invariants(&self, requests: &Requests) -> Checked {
        let permits = || requests.all().filter_map(|request| *request.permit);
        let delayed = permits().filter(|permit| permit.called_at.is_some()).count();
        same("Flow::delayed_attempts", &self.delayed_attempts, &delayed)?;
        for (index, server) in self.servers.iter().enumerate() {
            check_window(server, permits().filter(|permit| permit.server == index))?;
            self.check_backlog(server)?;
        }
        // A renewal enters the table of requests only when it is sent.
        let mut unsent = self.unsent.iter().filter(|(_, unsent)| unsent.renewed().is_none());
        let misplaced =
            unsent.find(|(id, _)| requests.peek(**id).is_none_or(|entry| entry.permit.is_some()));
        none("a request in a backlog has ended, or has a permit", misplaced)?;
        same("the size of Flow::checks", &self.checks.len(), &self.unsent.len())?;
        let sent = self.inspections.values().find(|id| !self.unsent.contains_key(id));
        none("Flow::inspections names a request that is in no backlog", sent)?;
        let ended = self.diverted.iter().find(|(_, id)| requests.peek(**id).is_none());
        none("Flow::diverted names a request that has ended", ended)
    }

    fn check_backlog(&self, server: &Server) -> Checked {
        let mut cost = 0;
        let mut locks = 0;
        for (_, id) in server.queues.iter().flatten() {
            let Some(unsent) = self.unsent.get(id) else {
                return Err(format!("Flow::unsent lacks the queued request {id}"));
            };
            cost += unsent.cost;
            if unsent.priority == Priority::Attempt {
                locks += locks_of(&unsent.request).count();
            }
        }
        same("Server::backlog_cost", &server.backlog_cost, &cost)?;
        same("the size of a backlog's by_lock", &server.order.by_lock.len(), &locks)
    }
}

/// Checks a server's counters against the permits of its requests in flight.
fn check_window(server: &Server, permits: impl Iterator<Item = Permit>) -> Checked {
    let mut in_flight = [0; Priority::ALL.len()];
    let mut joins = 0;
    for permit in permits {
        in_flight[permit.priority as usize] += permit.cost;
        joins += usize::from(permit.is_join_on_lane);
    }
    same("Server::in_flight", &server.in_flight, &in_flight)?;
    same("Server::joins_on_lanes", &server.joins_on_lanes, &joins)
}
