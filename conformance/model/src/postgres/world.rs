//! The server, its disk, its replica and the clients, and every step that they can take.

use super::client::{Client, Transaction};
use super::flaw::Flaw;
use super::rules::{Rule, Witness};
use super::server::{Answer, Call, Request, Server};
use super::setting::{CAP, CLIENTS, Fault, LONG, Mode, Setting};
use super::tables::Tables;

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Answered,
    AnswerLate,
    AnswerLost,
    /// It arrives at any later time or never, and the client goes on without it.
    Straggles,
}

/// How the replica's clock stands to the primary's.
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
    /// A crash would leave this. It is only kept if a crash comes next, so that equal futures are one state.
    disk: Option<Tables>,
    /// A fail-over would leave this. It is only kept if one is to come.
    replica: Option<Tables>,
    /// In a split brain, the first client stays with the old primary.
    old_primary: Option<Server>,
    pub clients: [Client; CLIENTS],
    /// Whose lease a fail-over has lost, and the pause may be too short for.
    uncovered: [bool; CLIENTS],
    pub witness: Witness,
    faults: u8,
    troubles: u8,
}

/// A setting with at most one flaw.
#[derive(Clone, Copy)]
pub(super) struct Game<'a> {
    pub setting: &'a Setting,
    pub flaw: Option<Flaw>,
}

impl Game<'_> {
    fn has(self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

impl World {
    pub(super) fn new(game: Game) -> Self {
        let mut world = Self::default();
        world.keep_copies(game);
        world
    }

    fn keep_copies(&mut self, game: Game) {
        let (coming, tables) = (&game.setting.faults[self.faults.into()..], self.server.tables);
        self.disk = (coming.first() == Some(&Fault::Crash)).then_some(tables);
        self.replica = coming.contains(&Fault::FailOver).then(|| self.replica.unwrap_or(tables));
    }

    pub(super) fn steps(&self, game: Game) -> Vec<Step> {
        let mut steps = Vec::with_capacity(32);
        for client in 0..game.setting.clients.len() {
            self.steps_of(client, game, &mut steps);
        }
        let held = self.server.tables.leases.iter().flatten().any(|lease| lease.left > 0);
        let may_force = game.setting.force && held && !self.witness.forced.contains(&true);
        steps.extend(may_force.then_some(Step::ForceRelease));
        steps.extend(self.may_tick(game).then_some(Step::Tick));
        steps.extend(self.disk.map(|_| Step::Flush));
        steps.extend(self.replica.map(|_| Step::Ship));
        match game.setting.faults.get(usize::from(self.faults)) {
            Some(Fault::Crash) => steps.push(Step::Crash),
            Some(Fault::FailOver) => {
                steps.extend([Clock::Same, Clock::Ahead, Clock::Behind].map(Step::FailOver));
            }
            None => {}
        }
        steps
    }

    fn steps_of(&self, number: usize, game: Game, steps: &mut Vec<Step>) {
        let client = &self.clients[number];
        for request in client.requests() {
            steps.push(Step::Send(number, request, Fate::Answered));
            if self.troubles < game.setting.troubles {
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
        if game.setting.writes && client.grant.is_some() {
            steps.extend(match client.transaction {
                Transaction::NotBegun => Some(Step::Read(number)),
                Transaction::Ended => None,
                _ if self.server.checked[number] => Some(Step::Commit(number)),
                _ => Some(Step::Check(number)),
            });
        }
    }

    /// The model assumes that the pause does not end before each holder whom it does not cover has reached the server.
    fn may_tick(&self, game: Game) -> bool {
        let ends = self.server.boot.is_some_and(|boot| boot.pause == 1);
        let outlasts = |number: usize| self.uncovered[number] && self.clients[number].reach() > 1;
        !(ends && (0..CLIENTS).any(outlasts)) || game.has(Flaw::HolderStaysAway)
    }

    /// Takes a step, and says which rule it breaks.
    pub(super) fn take(&mut self, step: Step, game: Game) -> Result<(), Rule> {
        match step {
            Step::Send(number, request, fate) => self.send(number, request, fate, game)?,
            Step::LateAnswer(number) => {
                if let Some((answer, left)) = self.clients[number].late.take() {
                    let anew = game.has(Flaw::DeadlineFromAnswer);
                    let left = if anew { game.setting.ttl(number) } else { left };
                    self.clients[number].hear(answer, left);
                }
            }
            Step::Straggler(number) => {
                if let Some(request) = self.clients[number].straggler.take() {
                    self.execute(number, request, game)?;
                }
            }
            Step::Message(number) => self.read_message(number, game),
            Step::Read(number) => self.clients[number].transaction = Transaction::Fresh,
            Step::Check(number) => self.check(number, game)?,
            Step::Commit(number) => self.commit(number, game)?,
            Step::ForceRelease => {
                self.witness.forced = self.server.tables.leases.map(|lease| lease.is_some());
                self.call(None, game, |call| {
                    call.force_release();
                });
            }
            Step::Tick => self.tick(),
            Step::Flush => self.flush(),
            Step::Ship => {
                self.replica = Some(self.disk.unwrap_or(self.server.tables.unconfirmed()));
            }
            Step::Crash => self.restart(self.disk.unwrap_or_default(), game),
            Step::FailOver(clock) => self.fail_over(clock, game),
        }
        for (uncovered, client) in self.uncovered.iter_mut().zip(&self.clients) {
            *uncovered &= client.reach() > 0;
        }
        self.judge(game)
    }

    fn flush(&mut self) {
        self.disk = self.disk.map(|_| self.server.tables.unconfirmed());
    }

    /// Runs a transaction on the server that this client reaches.
    fn call<T>(&mut self, by: Option<usize>, game: Game, run: impl FnOnce(&mut Call) -> T) -> T {
        let old = self.old_primary.as_mut().filter(|_| by == Some(0));
        let mut call = Call::new(old.unwrap_or(&mut self.server), game.setting, game.flaw);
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

    fn execute(&mut self, number: usize, request: Request, game: Game) -> Result<Answer, Rule> {
        let grant = self.clients[number].grant.unwrap_or_default();
        let answer = self.call(Some(number), game, |call| call.answer(number, request, grant));
        self.judge_execution(number, request, answer, game)?;
        Ok(answer)
    }

    fn send(
        &mut self,
        number: usize,
        request: Request,
        fate: Fate,
        game: Game,
    ) -> Result<(), Rule> {
        let ttl = game.setting.ttl(number);
        self.troubles += u8::from(fate != Fate::Answered);
        if !(request == Request::Reclaim && game.has(Flaw::ReclaimRepeated)) {
            self.clients[number].send(request, ttl);
        }
        if fate == Fate::Straggles {
            self.clients[number].straggler = Some(request);
            return Ok(());
        }
        if fate != Fate::AnswerLost && !game.has(Flaw::MessageOvertaken) {
            self.clients[number].message = None;
        }
        let answer = self.execute(number, request, game)?;
        self.uncovered[number] &= answer != Answer::Renewed;
        self.judge_answer(answer, request)?;
        match fate {
            Fate::Answered => self.clients[number].hear(answer, ttl),
            Fate::AnswerLate => self.clients[number].late = Some((answer, ttl)),
            Fate::AnswerLost | Fate::Straggles => {}
        }
        Ok(())
    }

    fn read_message(&mut self, number: usize, game: Game) {
        let client = &mut self.clients[number];
        let anew = game.has(Flaw::DeadlineFromMessage);
        let left = if anew { game.setting.ttl(number) } else { client.left };
        if let Some(grant) = client.message.take().filter(|_| left > 0) {
            client.hold(grant, left);
        }
    }

    fn check(&mut self, number: usize, game: Game) -> Result<(), Rule> {
        let grant = self.clients[number].grant.unwrap_or_default();
        if self.call(Some(number), game, |call| call.check(number, grant)) {
            return Ok(());
        }
        self.clients[number].transaction = Transaction::NotBegun;
        self.judge_refusal(number)
    }

    /// The commit may not wait for the disk either, as users can choose that.
    fn commit(&mut self, number: usize, game: Game) -> Result<(), Rule> {
        self.judge_commit(number)?;
        let grant = self.clients[number].grant.unwrap_or_default();
        self.server.checked[number] = false;
        self.clients[number].transaction = Transaction::Ended;
        if game.setting.mode(number) == Mode::Alone {
            self.server.tables.written = grant.fence;
        }
        for (other, client) in self.clients.iter_mut().enumerate() {
            let rival = |slot| game.setting.exclude((number, grant.slot), (other, slot));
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

    /// Sessions, their transactions and their requests end with the server. Answers and messages that it has sent may still arrive.
    fn restart(&mut self, tables: Tables, game: Game) {
        let Server { timeline, clock, behind, .. } = self.server;
        self.server = Server { tables, timeline, clock, behind, ..Server::default() };
        for client in &mut self.clients {
            client.straggler = None;
            if client.transaction != Transaction::Ended {
                client.transaction = Transaction::NotBegun;
            }
        }
        self.faults += 1;
        self.keep_copies(game);
    }

    fn fail_over(&mut self, clock: Clock, game: Game) {
        self.old_primary = game.has(Flaw::SplitBrain).then_some(self.server);
        let mut tables = self.replica.take().unwrap_or_default();
        match clock {
            Clock::Same => {}
            Clock::Ahead => tables.tick(),
            Clock::Behind => {
                self.server.behind = if game.has(Flaw::ClockFarBehind) { LONG } else { 1 };
                for (lease, (_, ttl)) in tables.leases.iter_mut().zip(game.setting.clients) {
                    if let Some(lease) = lease.as_mut().filter(|lease| !lease.ended) {
                        lease.left = (lease.left + 1).min(*ttl);
                    }
                }
            }
        }
        let shortest = game.setting.clients.iter().map(|(_, ttl)| *ttl).fold(CAP, u8::min);
        for (number, client) in self.clients.iter().enumerate() {
            let known = tables.leases[number].map_or(0, |lease| lease.left);
            self.uncovered[number] = client.reach() > known.max(tables.used.longest).max(shortest);
        }
        // The replica may have missed any release.
        self.witness.may_block = [true; CLIENTS];
        self.server.timeline += 1;
        self.restart(tables, game);
    }
}
