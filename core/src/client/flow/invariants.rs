//! The invariants of flow control; see [`crate::client::invariants`].

use super::by_lock::lock_hashes;
use super::{Credit, Flow, Server};
use crate::client::invariants::{Checked, none, same};
use crate::decisions::priority::Priority;
use crate::protocol::RequestId;

impl Flow {
    /// `credits` are those of all requests in flight. `is_unsent` tells whether a request is still
    /// open, and has no credit.
    pub(in crate::client) fn check_invariants(
        &self,
        credits: &[Credit],
        is_unsent: impl Fn(RequestId) -> bool,
    ) -> Checked {
        for (index, server) in self.servers.iter().enumerate() {
            let mut in_flight = [0; Priority::ALL.len()];
            for credit in credits.iter().filter(|credit| credit.request.server.0 == index) {
                in_flight[credit.request.priority as usize] += credit.request.cost;
            }
            same("Server::in_flight", &server.in_flight, &in_flight)?;
            self.check_backlog(server)?;
        }
        // A renewal enters the table of requests only when it is sent.
        let misplaced = self.queued.iter().find(|(id, queued)| {
            queued.description.priority != Priority::Renewal && !is_unsent(**id)
        });
        none("a request in a backlog has ended, or has a credit", misplaced)?;
        same("the size of Flow::checks", &self.checks.len(), &self.queued.len())?;
        let sent = self.inspections.values().find(|id| !self.queued.contains_key(id));
        none("Flow::inspections names a request that is in no backlog", sent)
    }

    fn check_backlog(&self, server: &Server) -> Checked {
        let mut cost = 0;
        let mut locks = 0;
        for (_, id) in server.queues.iter().flatten() {
            let Some(queued) = self.queued.get(id) else {
                return Err(format!("Flow::queued lacks the queued request {id}"));
            };
            cost += queued.description.cost;
            if queued.description.priority == Priority::Attempt {
                locks += lock_hashes(&queued.request).count();
            }
        }
        same("Server::backlog_cost", &server.backlog_cost, &cost)?;
        same("the size of Server::attempts", &server.attempts.0.len(), &locks)
    }
}
