//! The invariants that are checked after each step.

use super::client::Transaction;
use super::server::{Answer, Call, Request};
use super::setting::{CAP, CLIENTS, LONG};
use super::world::{Variant, World};

/// An invariant that a path can break. For a lease released by force, only those of `check` apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// No two clients that exclude each other hold the lock, each by its own clock.
    OneHolder,
    /// A holder's fence is greater than those of its rivals before it.
    FencesGrow,
    /// A holder that reaches the server in time keeps its lease, gets its release confirmed, and passes
    /// `check` outside a pause or once it has renewed.
    LeaseKept,
    /// No transaction that has passed `check` overwrites what it has not read, or what was written under a greater fence.
    NoLostUpdate,
    /// A forced release that the server remembers is not undone.
    ForceLasts,
    /// If all clients stop, a new one gets the lock after the longest pause, or when the long leases that were not released end.
    NotStuck,
}

/// The history of a path that the rules need.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct History {
    /// For each client, whether its lease was released by force.
    pub forced: [bool; CLIENTS],
    /// For each client, whether the server may legitimately still have a long lease of it.
    pub may_block: [bool; CLIENTS],
}

fn require(holds: bool, rule: Rule) -> Result<(), Rule> {
    if holds { Ok(()) } else { Err(rule) }
}

impl World {
    pub(super) fn check_state(&self, variant: Variant) -> Result<(), Rule> {
        let granted = || {
            let unforced = (0..CLIENTS).filter(|&number| !self.history.forced[number]);
            unforced.filter_map(|number| Some((number, self.clients[number].grant?)))
        };
        for (holder, grant) in granted().filter(|(number, _)| self.clients[*number].holds()) {
            for (other, theirs) in granted() {
                if variant.setting.exclude((holder, grant.slot), (other, theirs.slot)) {
                    require(!self.clients[other].holds(), Rule::OneHolder)?;
                    require(grant.fence > theirs.fence, Rule::FencesGrow)?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a new client would eventually get the lock, if all other clients stopped now.
    pub(super) fn check_progress(&self, variant: Variant) -> Result<(), Rule> {
        let mut blocking = variant.setting.clients.iter().zip(self.history.may_block);
        let long = blocking.any(|((_, ttl), may_block)| may_block && *ttl > CAP);
        let mut server = self.server;
        server.checked = [false; CLIENTS];
        for _ in 0..=if long { LONG } else { CAP } {
            let mut call = Call::new(&mut server, variant.setting, variant.flaw);
            if !call.is_ready(1) {
                call.mark(1);
            }
            if call.is_vacant() {
                return Ok(());
            }
            server.tick();
        }
        Err(Rule::NotStuck)
    }

    pub(super) fn check_execution(
        &mut self,
        number: usize,
        request: Request,
        answer: Answer,
        variant: Variant,
    ) -> Result<(), Rule> {
        let stops = matches!(request, Request::Release | Request::Cancel);
        self.history.may_block[number] = !stops && variant.setting.ttl(number) > CAP;
        let fence = self.clients[number].grant.unwrap_or_default().fence;
        require(answer != Answer::Renewed || fence > self.server.tables.forced, Rule::ForceLasts)
    }

    /// Whether holders must keep their leases. Not after a forced release: if a fail-over loses that, the
    /// next holder may lose its lease.
    fn is_owed_its_lease(&self) -> bool {
        !self.history.forced.contains(&true)
    }

    /// Checks the response to a request that was sent within the lease.
    pub(super) fn check_answer(&self, answer: Answer, request: Request) -> Result<(), Rule> {
        let refused = answer == Answer::NotHeld && request != Request::Cancel;
        require(!(refused && self.is_owed_its_lease()), Rule::LeaseKept)
    }

    /// Checks that an error from `check` was justified.
    pub(super) fn check_refusal(&self, number: usize) -> Result<(), Rule> {
        let confirmed = self.server.tables.leases[number].is_some_and(|lease| lease.confirmed);
        let must_pass = self.clients[number].holds() && (confirmed || !self.server.in_doubt());
        require(!(must_pass && self.is_owed_its_lease()), Rule::LeaseKept)
    }

    pub(super) fn check_commit(&self, number: usize) -> Result<(), Rule> {
        let client = &self.clients[number];
        let in_order = client.grant.is_some_and(|grant| grant.fence >= self.server.tables.written);
        require(client.transaction == Transaction::Fresh && in_order, Rule::NoLostUpdate)
    }
}
