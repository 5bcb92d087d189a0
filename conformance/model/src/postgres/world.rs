//! The server, its disk, its replica and the clients, and every step that they can take.

use super::client::{Client, Transaction};
use super::flaw::Flaw;
use super::rules::{History, Rule};
use super::server::{Answer, Call, Request, Server};
use super::setting::{CAP, CLIENTS, Fault, LONG, Mode, Setting};
use super::tables::Tables;

/// How the network treats a request and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Answered,
    AnswerLate,
    AnswerLost,
    /// The request arrives at any later time or never, and the client continues without it.
    Straggles,
}

/// The replica's clock, relative to the primary's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clock {
    Same,
    Ahead,
    Behind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Send(usize, Request, Fate),
    LateAnswer(usize),
    Straggler(usize),
    Message(usize),
    Read(usize),
    Check(usize),
    Commit(usize),
    ForceRelease,
    Tick,
    /// The WAL reaches the disk.
    Flush,
    /// What is on the disk reaches the replica.
    Ship,
    Crash,
    FailOver(Clock),
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct World {
    pub server: Server,
    /// The tables that a crash would leave. Kept only if the next fault is a crash, so that states with
    /// equal futures are merged.
    disk: Option<Tables>,
    /// The tables that a fail-over would leave. Kept only if a fail-over is still to come.
    replica: Option<Tables>,
    /// In a split brain, the first client stays with the old primary.
    old_primary: Option<Server>,
    pub clients: [Client; CLIENTS],
    /// For each client, whether a fail-over has lost its lease, and the lease may outlast the pause.
    uncovered: [bool; CLIENTS],
    pub history: History,
    faults: u8,
    network_faults: u8,
}

/// A setting with at most one flaw.
#[derive(Clone, Copy)]
pub(super) struct Variant<'a> {
    pub setting: &'a Setting,
    pub flaw: Option<Flaw>,
}

impl Variant<'_> {
    fn has(self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

impl World {
    pub(super) fn new(variant: Variant) -> Self {
        let mut world = Self::default();
        world.keep_copies(variant);
        world
    }

    fn keep_copies(&mut self, variant: Variant) {
        let (coming, tables) = (&variant.setting.faults[self.faults.into()..], self.server.tables);
        self.disk = (coming.first() == Some(&Fault::Crash)).then_some(tables);
        self.replica = coming.contains(&Fault::FailOver).then(|| self.replica.unwrap_or(tables));
    }

    pub(super) fn steps(&self, variant: Variant) -> Vec<Step> {
        let mut steps = Vec::with_capacity(32);
        for client in 0..variant.setting.clients.len() {
            self.steps_of(client, variant, &mut steps);
        }
        let held = self.server.tables.leases.iter().flatten().any(|lease| lease.left > 0);
        let may_force = variant.setting.force && held && !self.history.forced.contains(&true);
        steps.extend(may_force.then_some(Step::ForceRelease));
        steps.extend(self.may_tick(variant).then_some(Step::Tick));
        steps.extend(self.disk.map(|_| Step::Flush));
        steps.extend(self.replica.map(|_| Step::Ship));
        match variant.setting.faults.get(usize::from(self.faults)) {
            Some(Fault::Crash) => steps.push(Step::Crash),
            Some(Fault::FailOver) => {
                steps.extend([Clock::Same, Clock::Ahead, Clock::Behind].map(Step::FailOver));
            }
            None => {}
        }
        steps
    }

    fn steps_of(&self, number: usize, variant: Variant, steps: &mut Vec<Step>) {
        let client = &self.clients[number];
        for request in client.requests() {
            steps.push(Step::Send(number, request, Fate::Answered));
            if self.network_faults < variant.setting.network_faults {
                if !matches!(request, Request::Release | Request::Cancel) {
                    let fates = [Fate::AnswerLate, Fate::AnswerLost];
                    steps.extend(fates.map(|fate| Step::Send(number, request, fate)));
                }
                if client.straggler.is_none() {
                    steps.push(Step::Send(number, request, Fate::Straggles));
                }
            }
        }
        steps.extend(client.late.map(|_| Step::LateAnswer(number)));
        steps.extend(client.straggler.map(|_| Step::Straggler(number)));
        steps.extend(client.message.map(|_| Step::Message(number)));
        if variant.setting.writes && client.grant.is_some() {
            steps.extend(match client.transaction {
                Transaction::NotBegun => Some(Step::Read(number)),
                Transaction::Ended => None,
                _ if self.server.checked[number] => Some(Step::Commit(number)),
                _ => Some(Step::Check(number)),
            });
        }
    }

    /// Enforces the assumption that the pause does not end before each uncovered holder has reached the
    /// server.
    fn may_tick(&self, variant: Variant) -> bool {
        let ends = self.server.boot.is_some_and(|boot| boot.pause == 1);
        let outlasts =
            |number: usize| self.uncovered[number] && self.clients[number].max_hold_ticks() > 1;
        !(ends && (0..CLIENTS).any(outlasts)) || variant.has(Flaw::HolderStaysAway)
    }

    /// Takes a step, and returns the rule that it breaks, if any.
    pub(super) fn take(&mut self, step: Step, variant: Variant) -> Result<(), Rule> {
        match step {
            Step::Send(number, request, fate) => self.send(number, request, fate, variant)?,
            Step::LateAnswer(number) => {
                if let Some((answer, left)) = self.clients[number].late.take() {
                    let restarts_ttl = variant.has(Flaw::DeadlineFromAnswer);
                    let left = if restarts_ttl { variant.setting.ttl(number) } else { left };
                    self.clients[number].handle_answer(answer, left);
                }
            }
            Step::Straggler(number) => {
                if let Some(request) = self.clients[number].straggler.take() {
                    self.execute(number, request, variant)?;
                }
            }
            Step::Message(number) => self.read_message(number, variant),
            Step::Read(number) => self.clients[number].transaction = Transaction::Fresh,
            Step::Check(number) => self.check(number, variant)?,
            Step::Commit(number) => self.commit(number, variant)?,
            Step::ForceRelease => {
                self.history.forced = self.server.tables.leases.map(|lease| lease.is_some());
                self.call(None, variant, |call| {
                    call.force_release();
                });
            }
            Step::Tick => self.tick(),
            Step::Flush => self.flush(),
            Step::Ship => {
                self.replica = Some(self.disk.unwrap_or(self.server.tables.unconfirmed()));
            }
            Step::Crash => self.restart(self.disk.unwrap_or_default(), variant),
            Step::FailOver(clock) => self.fail_over(clock, variant),
        }
        for (uncovered, client) in self.uncovered.iter_mut().zip(&self.clients) {
            *uncovered &= client.max_hold_ticks() > 0;
        }
        self.check_state(variant)
    }

    fn flush(&mut self) {
        self.disk = self.disk.map(|_| self.server.tables.unconfirmed());
    }

    /// Runs a transaction on the server that this client reaches.
    fn call<T>(
        &mut self,
        by: Option<usize>,
        variant: Variant,
        run: impl FnOnce(&mut Call) -> T,
    ) -> T {
        let old = self.old_primary.as_mut().filter(|_| by == Some(0));
        let mut call = Call::new(old.unwrap_or(&mut self.server), variant.setting, variant.flaw);
        let result = run(&mut call);
        let Call { durable, messages, .. } = call;
        if durable {
            self.flush();
        }
        for (client, message) in self.clients.iter_mut().zip(messages) {
            if client.waits() {
                client.message = message.or(client.message);
            }
        }
        result
    }

    fn execute(
        &mut self,
        number: usize,
        request: Request,
        variant: Variant,
    ) -> Result<Answer, Rule> {
        let grant = self.clients[number].grant.unwrap_or_default();
        let answer = self.call(Some(number), variant, |call| call.answer(number, request, grant));
        self.check_execution(number, request, answer, variant)?;
        Ok(answer)
    }

    fn send(
        &mut self,
        number: usize,
        request: Request,
        fate: Fate,
        variant: Variant,
    ) -> Result<(), Rule> {
        let ttl = variant.setting.ttl(number);
        self.network_faults += u8::from(fate != Fate::Answered);
        if !(request == Request::Reclaim && variant.has(Flaw::ReclaimRepeated)) {
            self.clients[number].send(request, ttl);
        }
        if fate == Fate::Straggles {
            self.clients[number].straggler = Some(request);
            return Ok(());
        }
        if fate != Fate::AnswerLost && !variant.has(Flaw::MessageOvertaken) {
            self.clients[number].message = None;
        }
        let answer = self.execute(number, request, variant)?;
        self.uncovered[number] &= answer != Answer::Renewed;
        self.check_answer(answer, request)?;
        match fate {
            Fate::Answered => self.clients[number].handle_answer(answer, ttl),
            Fate::AnswerLate => self.clients[number].late = Some((answer, ttl)),
            Fate::AnswerLost | Fate::Straggles => {}
        }
        Ok(())
    }

    fn read_message(&mut self, number: usize, variant: Variant) {
        let client = &mut self.clients[number];
        let restarts_ttl = variant.has(Flaw::DeadlineFromMessage);
        let left = if restarts_ttl { variant.setting.ttl(number) } else { client.left };
        if let Some(grant) = client.message.take().filter(|_| left > 0) {
            client.hold(grant, left);
        }
    }

    fn check(&mut self, number: usize, variant: Variant) -> Result<(), Rule> {
        let grant = self.clients[number].grant.unwrap_or_default();
        if self.call(Some(number), variant, |call| call.check(number, grant)) {
            return Ok(());
        }
        self.clients[number].transaction = Transaction::NotBegun;
        self.check_refusal(number)
    }

    /// Commits a user's transaction. The commit is not durable, as users may turn that off.
    fn commit(&mut self, number: usize, variant: Variant) -> Result<(), Rule> {
        self.check_commit(number)?;
        let grant = self.clients[number].grant.unwrap_or_default();
        self.server.checked[number] = false;
        self.clients[number].transaction = Transaction::Ended;
        if variant.setting.mode(number) == Mode::Alone {
            self.server.tables.written = grant.fence;
        }
        for (other, client) in self.clients.iter_mut().enumerate() {
            let rival = |slot| variant.setting.exclude((number, grant.slot), (other, slot));
            if client.transaction == Transaction::Fresh
                && client.grant.is_some_and(|theirs| rival(theirs.slot))
            {
                client.transaction = Transaction::Stale;
            }
        }
        Ok(())
    }

    fn tick(&mut self) {
        self.server.tick();
        self.old_primary.iter_mut().for_each(Server::tick);
        self.disk.iter_mut().chain(&mut self.replica).for_each(Tables::tick);
        self.clients.iter_mut().for_each(Client::tick);
    }

    /// Restarts the server with these tables. Sessions, their transactions and their requests end.
    /// Responses and messages that were already sent may still arrive.
    fn restart(&mut self, tables: Tables, variant: Variant) {
        let Server { timeline, clock, behind, .. } = self.server;
        self.server = Server { tables, timeline, clock, behind, ..Server::default() };
        for client in &mut self.clients {
            client.straggler = None;
            if client.transaction != Transaction::Ended {
                client.transaction = Transaction::NotBegun;
            }
        }
        self.faults += 1;
        self.keep_copies(variant);
    }

    fn fail_over(&mut self, clock: Clock, variant: Variant) {
        self.old_primary = variant.has(Flaw::SplitBrain).then_some(self.server);
        let mut tables = self.replica.take().unwrap_or_default();
        match clock {
            Clock::Same => {}
            Clock::Ahead => tables.tick(),
            Clock::Behind => {
                self.server.behind = if variant.has(Flaw::ClockFarBehind) { LONG } else { 1 };
                for (lease, (_, ttl)) in tables.leases.iter_mut().zip(variant.setting.clients) {
                    if let Some(lease) = lease.as_mut().filter(|lease| !lease.ended) {
                        lease.left = (lease.left + 1).min(*ttl);
                    }
                }
            }
        }
        let shortest = variant.setting.clients.iter().map(|(_, ttl)| *ttl).fold(CAP, u8::min);
        for (number, client) in self.clients.iter().enumerate() {
            let known = tables.leases[number].map_or(0, |lease| lease.left);
            self.uncovered[number] =
                client.max_hold_ticks() > known.max(tables.used.longest).max(shortest);
        }
        // The replica may have missed any release.
        self.history.may_block = [true; CLIENTS];
        self.server.timeline += 1;
        self.restart(tables, variant);
    }
}
