//! What must hold after each step.

use super::client::Transaction;
use super::server::{Answer, Call, Request};
use super::setting::{CAP, CLIENTS, LONG};
use super::world::{Game, World};

/// A promise that a path can break. A lease that was released by force has only those of `check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// No two clients that exclude each other hold the lock, each by its own clock.
    OneHolder,
    /// A holder's fence is greater than those of its rivals before it.
    FencesGrow,
    /// A holder that reaches the server in time keeps its lease, hears that its release has freed it, and passes `check`
    /// outside a pause or once it has renewed.
    LeaseKept,
    /// No transaction that has passed `check` overwrites what it has not read, or what was written under a greater fence.
    NoLostUpdate,
    /// A forced release that the server remembers is not undone.
    ForceLasts,
    /// If all clients stop, a new one gets the lock after the longest pause, or when the long leases that were not released end.
    NotStuck,
}

/// What the rules remember of the past.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Witness {
    /// Whose lease was released by force.
    pub forced: [bool; CLIENTS],
    /// Whose lease the server may rightly have.
    pub may_block: [bool; CLIENTS],
}

fn demand(holds: bool, rule: Rule) -> Result<(), Rule> {
    if holds { Ok(()) } else { Err(rule) }
}

impl World {
    pub(super) fn judge(&self, game: Game) -> Result<(), Rule> {
        let granted = || {
            let unforced = (0..CLIENTS).filter(|&number| !self.witness.forced[number]);
            unforced.filter_map(|number| Some((number, self.clients[number].grant?)))
        };
        for (holder, grant) in granted().filter(|(number, _)| self.clients[*number].holds()) {
            for (other, theirs) in granted() {
                if game.setting.exclude((holder, grant.slot), (other, theirs.slot)) {
                    demand(!self.clients[other].holds(), Rule::OneHolder)?;
                    demand(grant.fence > theirs.fence, Rule::FencesGrow)?;
                }
            }
        }
        Ok(())
    }

    /// Plays a new client against the server alone.
    pub(super) fn judge_future(&self, game: Game) -> Result<(), Rule> {
        let mut blocking = game.setting.clients.iter().zip(self.witness.may_block);
        let long = blocking.any(|((_, ttl), may_block)| may_block && *ttl > CAP);
        let mut server = self.server;
        server.checked = [false; CLIENTS];
        for _ in 0..=if long { LONG } else { CAP } {
            let mut call = Call::new(&mut server, game.setting, game.flaw);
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

    pub(super) fn judge_execution(
        &mut self,
        number: usize,
        request: Request,
        answer: Answer,
        game: Game,
    ) -> Result<(), Rule> {
        let stops = matches!(request, Request::Release | Request::Cancel);
        self.witness.may_block[number] = !stops && game.setting.ttl(number) > CAP;
        let fence = self.clients[number].grant.unwrap_or_default().fence;
        demand(answer != Answer::Renewed || fence > self.server.tables.forced, Rule::ForceLasts)
    }

    /// A forced release that is lost in a fail-over may cost the next holder its lease, so nobody is owed one after it.
    fn is_owed_its_lease(&self) -> bool {
        !self.witness.forced.contains(&true)
    }

    /// Judges the answer to a request that was sent within the lease.
    pub(super) fn judge_answer(&self, answer: Answer, request: Request) -> Result<(), Rule> {
        let refused = answer == Answer::NotHeld && request != Request::Cancel;
        demand(!(refused && self.is_owed_its_lease()), Rule::LeaseKept)
    }

    /// Judges that `check` has raised an error.
    pub(super) fn judge_refusal(&self, number: usize) -> Result<(), Rule> {
        let confirmed = self.server.tables.leases[number].is_some_and(|lease| lease.confirmed);
        let must_pass = self.clients[number].holds() && (confirmed || !self.server.in_doubt());
        demand(!(must_pass && self.is_owed_its_lease()), Rule::LeaseKept)
    }

    pub(super) fn judge_commit(&self, number: usize) -> Result<(), Rule> {
        let client = &self.clients[number];
        let in_order = client.grant.is_some_and(|grant| grant.fence >= self.server.tables.written);
        demand(client.transaction == Transaction::Fresh && in_order, Rule::NoLostUpdate)
    }
}
