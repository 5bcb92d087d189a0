//! Waits until replicas have a lease.
//!
//! WAIT blocks its connection, and covers only that connection's own writes. So it gets a dedicated
//! connection, on which the lease is renewed first: a renewal always writes. The renewal is sent
//! with the script's source, as a retry after NOSCRIPT would come behind WAIT.
//!
//! The jobs that want the same number of replicas share one WAIT, in a *round*. Jobs that arrive
//! meanwhile form the next round, so any number of callers needs only one connection.

use std::sync::Arc;
use std::time::Duration;

use super::route::MigrationFlags;
use super::servers::{Connection, Sent, ServerEvent, Servers, is_same_server, moved};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::numbered::Numbered;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::{ConnectionState, Times, broken};
use crate::protocol::redis::errors::taken_over;
use crate::protocol::redis::protocol::PushMode;
use crate::protocol::redis::renewal::{MAX_BATCH, batches, is_unreliable, renewal_call};
use crate::protocol::redis::replication::{
    self, FIRST_WAIT, IDLE_TIME, MAX_CONNECTIONS, WAIT_GRACE,
};
use crate::protocol::redis::replies::{Exchange, is_restored, read_extend, split_renewals};
use crate::protocol::redis::resp::Reply;
use crate::protocol::{Claim, Replicated, unparsable_reply};

/// A command for a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// Renews `count` leases of a job, from the index `at`.
    Renew {
        request: u64,
        at: usize,
        count: usize,
    },
    Wait,
    /// Checks whether the server has enough replicas at all. Holds the count that WAIT returned.
    Count(u32),
    /// Tests the shared connection, on behalf of the round of this new connection.
    Ping(ConnectionId),
}

/// The leases that one request wants replicated.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Job {
    request: u64,
    server: ServerId,
    claims: Vec<Arc<Claim>>,
    wanted: u32,
    migration: MigrationFlags,
    times: Times,
    renewed: Vec<Result<Option<Moment>>>,
    /// The indexes of leases whose result in a batch may be wrong. Each is renewed again alone.
    unreliable: Vec<usize>,
}

/// The jobs that share a connection and its WAIT.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Round {
    server: ServerId,
    wanted: u32,
    jobs: Numbered<u64, Job>,
    /// The latest deadline of the jobs.
    deadline: Moment,
    /// The result of the first WAIT, if that was too low. The next WAIT lasts until the deadline.
    first_count: Option<u32>,
    /// Whether the shared connection was lost since the round began. Its successor may lead to
    /// another server, so this round's connection is not used again.
    is_outdated: bool,
    /// Whether the connection's login ends with the check of the server's identity.
    checks_identity: bool,
    /// Whether the first renewals were sent.
    has_started: bool,
}

/// The replication jobs in progress, and their connections.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Replicating {
    /// The rounds, by their connection.
    rounds: Numbered<ConnectionId, Round>,
    /// The jobs that wait for a round, in order.
    waiting: Vec<Job>,
    /// The connections that no round uses, and when to close each.
    idle: Vec<(ConnectionId, Moment)>,
    /// Until when a lease with a long TTL needs a connection for its next renewal. A full server
    /// would refuse a new one.
    needed_until: Option<Moment>,
}

impl Replicating {
    /// Whether a round for this job may begin. A round that wants more replicas than respond lasts
    /// long, so those that want another number don't wait for it.
    fn may_begin(&self, job: &Job) -> bool {
        let rounds = || self.rounds.values().filter(|round| round.server == job.server);
        let is_rival = |round: &Round| round.wanted == job.wanted && !round.is_outdated;
        rounds().count() < MAX_CONNECTIONS && !rounds().any(is_rival)
    }
}

impl Job {
    /// The job's result, given that of WAIT.
    fn finish(self, count: &Result<u32>) -> ServerEvent {
        // If the renewal failed too, its error is the more helpful one.
        let with_count = |until: Result<_>| {
            let until = until?;
            count.clone().map(|count| Replicated { count, until })
        };
        let each = Ok(self.renewed.into_iter().map(with_count).collect());
        ServerEvent::Replicated { request: self.request, each }
    }

    fn fail(&self, error: Error) -> ServerEvent {
        ServerEvent::Replicated { request: self.request, each: Err(error) }
    }

    /// The first index and the count of each batch of the job's leases.
    fn batch_ranges(&mut self) -> Vec<(usize, usize)> {
        let mut next = 0;
        let range = |batch: &[Arc<Claim>]| {
            next += batch.len();
            (next - batch.len(), batch.len())
        };
        batches(&self.claims, MAX_BATCH).map(range).collect()
    }

    /// Takes the range of each lease that has to be renewed again alone.
    fn unreliable_ranges(&mut self) -> Vec<(usize, usize)> {
        self.unreliable.drain(..).map(|at| (at, 1)).collect()
    }
}

impl Servers {
    /// Renews leases on an open server, and waits until `wanted` replicas have them.
    /// [`ServerEvent::Replicated`] or [`ServerEvent::Unsent`] follows.
    #[expect(clippy::too_many_arguments, reason = "each is a fact of its own")]
    pub(super) fn replicate(
        &mut self,
        server: ServerId,
        request: u64,
        claims: Vec<Arc<Claim>>,
        wanted: u32,
        migration: MigrationFlags,
        times: Times,
        now: Moment,
    ) {
        let longest_ttl = claims.iter().map(|claim| claim.ttl_ms).max().unwrap_or(0);
        let until_renewal = Duration::from_millis(longest_ttl / 3) + IDLE_TIME / 3;
        if until_renewal > IDLE_TIME {
            let needed_until = &mut self.replicating.needed_until;
            *needed_until = (*needed_until).max(Some(now + until_renewal));
        }
        // A renewal keeps this result if the WAIT behind it times out first.
        let unknown = || Err(Error::unavailable("the server did not answer in time"));
        let (renewed, unreliable) = (claims.iter().map(|_| unknown()).collect(), Vec::new());
        let job = Job { request, server, claims, wanted, migration, times, renewed, unreliable };
        self.all.get_mut(&server).into_iter().for_each(|server| server.idle_checks = 0);
        let may_begin = self.replicating.may_begin(&job);
        self.replicating.waiting.push(job);
        if may_begin {
            self.begin_rounds(now);
        }
    }

    /// Begins a round for each group of waiting jobs that may have a connection.
    fn begin_rounds(&mut self, now: Moment) {
        while let Some(&Job { server, wanted, .. }) =
            self.replicating.waiting.iter().find(|job| self.replicating.may_begin(job))
        {
            let (mut jobs, mut deadline) = (Numbered::default(), now);
            let belongs = |job: &mut Job| job.server == server && job.wanted == wanted;
            for job in self.replicating.waiting.extract_if(.., belongs) {
                deadline = deadline.max(job.times.deadline);
                jobs.insert(job.request, job);
            }
            let is_usable = |(number, _): &(ConnectionId, Moment)| {
                self.connections.get(number).is_some_and(|connection| {
                    let state = connection.state.as_ref();
                    connection.server == server && state.is_some_and(ConnectionState::is_usable)
                })
            };
            let idle = self.replicating.idle.iter().rposition(is_usable);
            let idle = idle.map(|at| self.replicating.idle.remove(at).0);
            let number = idle.unwrap_or_else(|| self.connect(server, deadline, now));
            if let Some(connection) = self.connections.get_mut(&number) {
                connection.replicates = true;
            }
            let link = self.all.get(&server).and_then(|server| server.link);
            let round = Round {
                server,
                wanted,
                jobs,
                deadline,
                first_count: None,
                is_outdated: false,
                checks_identity: link.is_some_and(|link| link.is_recognizable),
                has_started: false,
            };
            self.replicating.rounds.insert(number, round);
            if idle.is_some() {
                self.start_round(number, now);
            }
        }
    }

    /// Whether this is a replication connection whose login checks the server's identity.
    pub(super) fn checks_identity(&self, number: ConnectionId) -> bool {
        self.replicating.rounds.get(&number).is_some_and(|round| round.checks_identity)
    }

    /// Handles the identity check that ends the login of a replication connection.
    pub(super) fn handle_replication_identity(
        &mut self,
        number: ConnectionId,
        reply: Result<Reply>,
        now: Moment,
    ) {
        match reply
            .and_then(|reply| is_same_server(&reply).ok_or_else(|| unparsable_reply("a login")))
        {
            Ok(true) => self.start_round(number, now),
            Ok(false) => {
                self.leave_server_of_round(number, now);
                self.close_connection(number, moved().why, now);
            }
            Err(error) => self.close_connection(number, error, now),
        }
    }

    /// Reconnects to a round's server, unless the client has done so since the round began.
    fn leave_server_of_round(&mut self, number: ConnectionId, now: Moment) {
        if let Some(&Round { server, is_outdated: false, .. }) =
            self.replicating.rounds.get(&number)
        {
            self.follow_move(server, now);
        }
    }

    /// Delays the round of a new connection that can't check the server's identity, until the shared
    /// connection has answered. Otherwise a new host could deny a lease before the client knows of its
    /// recovery pause.
    pub(super) fn ping_before_round(&mut self, number: ConnectionId, now: Moment) {
        let Some(&Round { server, deadline, .. }) = self.replicating.rounds.get(&number) else {
            return;
        };
        let sent = Sent::Replicating(Step::Ping(number));
        if self
            .command(server, &Command::new("PING"), Times { sent: now, deadline }, sent)
            .is_none()
        {
            self.close_connection(number, broken("another connection has failed"), now);
        }
    }

    /// Sends the first commands of the round on a connection that has logged in.
    fn start_round(&mut self, number: ConnectionId, now: Moment) {
        self.replicating
            .rounds
            .get_mut(&number)
            .into_iter()
            .for_each(|round| round.has_started = true);
        self.renew_and_wait(number, Job::batch_ranges, now);
    }

    /// Sends the renewals for these ranges of each job's claims, followed by `WAIT`, in one pipeline.
    fn renew_and_wait(
        &mut self,
        number: ConnectionId,
        ranges: fn(&mut Job) -> Vec<(usize, usize)>,
        now: Moment,
    ) {
        let Some(round) = self.replicating.rounds.get_mut(&number) else { return };
        let Some(server) = self.all.get(&round.server) else {
            // The node has left the cluster while the connection was being opened.
            return self.finish_round(number, &Err(taken_over()), now);
        };
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Some(state) = &mut connection.state else { return };
        let times = Times { sent: now, deadline: round.deadline };
        for job in round.jobs.values_mut() {
            job.times.sent = now;
            for (at, count) in ranges(job) {
                let claims = &job.claims[at..at + count];
                let mut call = renewal_call(&server.commands, claims, job.migration.is_split);
                call.asking = job.migration.asking;
                let mut call = server.commands.guard(call);
                call.command = call.with_source();
                state.call(
                    call,
                    times,
                    Sent::Replicating(Step::Renew { request: job.request, at, count }),
                );
            }
        }
        connection.next_timeout = connection.next_timeout.min(times.deadline);
        let wanted = round.wanted;
        self.wait_for_replicas(number, wanted, times.deadline.min(now + FIRST_WAIT), now);
    }

    fn wait_for_replicas(&mut self, number: ConnectionId, wanted: u32, until: Moment, now: Moment) {
        let (wait, times) = (
            replication::wait(wanted, until.since(now)),
            Times { sent: now, deadline: until + WAIT_GRACE },
        );
        self.send_step(number, &wait, Step::Wait, times);
    }

    fn send_step(&mut self, number: ConnectionId, command: &Command, step: Step, times: Times) {
        if let Some(Connection { state: Some(state), next_timeout, .. }) =
            self.connections.get_mut(&number)
        {
            state.command(command, times, Sent::Replicating(step));
            *next_timeout = (*next_timeout).min(times.deadline);
        }
    }

    /// Handles a reply on the replication connection with this number.
    pub(super) fn handle_replication_reply(
        &mut self,
        number: ConnectionId,
        step: Step,
        result: Result<Reply>,
        now: Moment,
    ) {
        if let Step::Ping(waiting) = step {
            return match result {
                // The user may lack the permission for PING, but the server has answered.
                Err(error) if error.is_retryable() => self.close_connection(waiting, error, now),
                _ => self.start_round(waiting, now),
            };
        }
        let Some(round) = self.replicating.rounds.get_mut(&number) else { return };
        let state =
            self.connections.get_mut(&number).and_then(|connection| connection.state.as_mut());
        // A further command would keep the ended connection from being closed.
        if let (Some(why), Err(_), Step::Wait | Step::Count(_)) =
            (state.as_deref().and_then(ConnectionState::why_ended), &result, step)
        {
            let failure = Err(why.clone());
            return self.finish_round(number, &failure, now);
        }
        let (wanted, deadline) = (round.wanted, round.deadline);
        match step {
            Step::Renew { request, at, count } => {
                // WAIT begins only after the last renewal, which takes long on a busy server.
                if let Some(state) = state.filter(|_| result.is_ok()) {
                    state.prolong_last_request(deadline.min(now + FIRST_WAIT) + WAIT_GRACE);
                }
                let Some(job) = round.jobs.get_mut(&request) else { return };
                let mode = PushMode::None;
                let exchange =
                    Exchange { sent: job.times.sent, now, mode, jitter: 0.0, connection: 0 };
                for (at, result) in (at..).zip(split_renewals(result, count)) {
                    let claim = &job.claims[at];
                    if result.as_ref().is_ok_and(|reply| is_restored(claim, reply)) {
                        self.restore_log.note(&claim.name, now);
                    }
                    let result = result.and_then(|reply| read_extend(claim, exchange, &reply));
                    if count > 1 && is_unreliable(&result) {
                        job.unreliable.push(at);
                    }
                    job.renewed[at] = result;
                }
                // Without an identity check, only a missing lease hints at another server.
                if !round.checks_identity && count == 1 && matches!(job.renewed[at], Ok(None)) {
                    self.leave_server_of_round(number, now);
                }
            }
            // This WAIT does not cover the renewals that are repeated now, so another one follows.
            Step::Wait if round.jobs.values().any(|job| !job.unreliable.is_empty()) => {
                self.renew_and_wait(number, Job::unreliable_ranges, now);
            }
            Step::Wait => match result.map_err(replication::explain_refusal) {
                Ok(Reply::Int(count)) => {
                    let count = u32::try_from(count).unwrap_or(0);
                    if count >= wanted
                        || round.first_count.replace(count).is_some()
                        || now >= deadline
                    {
                        return self.finish_round(number, &Ok(count), now);
                    }
                    let times = Times { sent: now, deadline };
                    self.send_step(number, &replication::info_command(), Step::Count(count), times);
                }
                Ok(_) => {
                    let error = broken("the answer to another request came");
                    self.finish_round(number, &Err(error), now);
                }
                Err(error) => self.finish_round(number, &Err(error), now),
            },
            Step::Count(_) if replication::has_replicas(&result, wanted) => {
                self.wait_for_replicas(number, wanted, deadline, now);
            }
            Step::Count(count) => self.finish_round(number, &Ok(count), now),
            Step::Ping(_) => {}
        }
    }

    fn finish_round(&mut self, number: ConnectionId, count: &Result<u32>, now: Moment) {
        let Some(mut round) = self.replicating.rounds.remove(&number) else { return };
        for request in round.jobs.keys().copied().collect::<Vec<_>>() {
            self.events.extend(round.jobs.remove(&request).map(|job| job.finish(count)));
        }
        if count.is_err() {
            self.close_idle_replication(round.server, now);
        }
        if count.is_err() || round.is_outdated {
            self.close_connection(number, broken("it is no longer needed"), now);
        } else {
            let until = self.replicating.needed_until.unwrap_or(now).max(now + IDLE_TIME);
            self.replicating.idle.push((number, until));
        }
        self.begin_rounds(now);
    }

    /// Fails the round of a connection that has ended, if it had one.
    pub(super) fn handle_replication_break(
        &mut self,
        number: ConnectionId,
        why: &Error,
        now: Moment,
    ) {
        self.replicating.idle.retain(|&(idle, _)| idle != number);
        if let Some(round) = self.replicating.rounds.remove(&number) {
            self.close_idle_replication(round.server, now);
            self.events.extend(round.jobs.values().map(|job| job.fail(why.clone())));
            self.begin_rounds(now);
        }
    }

    /// Gives up a server's replication connections, as its shared connection is lost. Rounds in
    /// progress may finish, and waiting jobs wait for the next shared connection.
    pub(super) fn end_replication(&mut self, server: ServerId, now: Moment) {
        let unsent = self.replicating.waiting.extract_if(.., |job| job.server == server);
        self.events.extend(unsent.map(|job| ServerEvent::Unsent { request: job.request }));
        for round in self.replicating.rounds.values_mut() {
            round.is_outdated |= round.server == server;
        }
        // Nothing can show any more that the new connection of such a round leads to the same server.
        let is_unchecked = |(&number, round): (&ConnectionId, &Round)| {
            (round.is_outdated && !round.checks_identity && !round.has_started).then_some(number)
        };
        for number in self.replicating.rounds.iter().filter_map(is_unchecked).collect::<Vec<_>>() {
            self.close_connection(number, broken("another connection has failed"), now);
        }
        self.close_idle_replication(server, now);
    }

    /// Closes a server's idle replication connections, as another connection has failed. An expired
    /// login or a firewall affects them all, and a lease would expire while it tries one after another.
    fn close_idle_replication(&mut self, server: ServerId, now: Moment) {
        for (number, _) in self.replicating.idle.clone() {
            if self.connections.get(&number).is_some_and(|idle| idle.server == server) {
                self.close_connection(number, broken("another connection has failed"), now);
            }
        }
    }

    /// Ends the jobs whose deadline has passed before their round's, and closes idle connections.
    pub(super) fn expire_replication(&mut self, now: Moment) {
        let late = self.replicating.waiting.extract_if(.., |job| job.times.deadline <= now);
        self.events.extend(late.map(|job| job.fail(replication::too_slow_error())));
        for round in self.replicating.rounds.values_mut() {
            let late = round.early_deadlines().filter(|(_, deadline)| *deadline <= now);
            for request in late.map(|(request, _)| request).collect::<Vec<_>>() {
                let count = round.first_count.ok_or_else(replication::too_slow_error);
                self.events.extend(round.jobs.remove(&request).map(|job| job.finish(&count)));
            }
        }
        let unused = self.replicating.idle.extract_if(.., |(_, until)| *until <= now);
        for (number, _) in unused.collect::<Vec<_>>() {
            self.close_connection(number, broken("it was idle"), now);
        }
    }

    /// Fails the jobs without a connection, as the client closes.
    pub(super) fn fail_waiting_for_replicas(&mut self) {
        let waiting = self.replicating.waiting.drain(..);
        self.events.extend(waiting.map(|job| job.fail(Error::closed())));
    }

    /// When to call [`expire_replication`](Self::expire_replication).
    pub(super) fn replication_timeout(&self) -> Moment {
        let Replicating { rounds, waiting, idle, .. } = &self.replicating;
        let in_rounds = rounds.values().flat_map(Round::early_deadlines).map(|(_, at)| at);
        let waiting = waiting.iter().map(|job| job.times.deadline);
        let idle = idle.iter().map(|(_, until)| *until);
        in_rounds.chain(waiting).chain(idle).fold(Moment::NEVER, Moment::min)
    }
}

impl Round {
    /// The requests whose deadline is earlier than the round's, with that deadline.
    fn early_deadlines(&self) -> impl Iterator<Item = (u64, Moment)> {
        let all = self.jobs.values().map(|job| (job.request, job.times.deadline));
        all.filter(|(_, deadline)| *deadline < self.deadline)
    }
}
