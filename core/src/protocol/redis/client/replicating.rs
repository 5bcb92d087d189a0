//! Waits until replicas have a lease.
//!
//! WAIT blocks its connection, and covers only that connection's own writes. So it gets a dedicated
//! connection, on which the lease is renewed first: a renewal always writes. The renewal is sent
//! with the script's source, as a retry after NOSCRIPT would come behind WAIT.

use std::collections::VecDeque;
use std::sync::Arc;

use super::route::MigrationFlags;
use super::servers::{Connection, Sent, ServerEvent, Servers};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::numbered::Numbered;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::{ConnectionState, Times, broken};
use crate::protocol::redis::errors::taken_over;
use crate::protocol::redis::protocol::PushMode;
use crate::protocol::redis::renewal::{MAX_BATCH, batches, is_unreliable, renewal_call};
use crate::protocol::redis::replication::{self, FIRST_WAIT, MAX_CONNECTIONS, WAIT_GRACE};
use crate::protocol::redis::replies::{Exchange, read_extend, split_renewals};
use crate::protocol::redis::resp::Reply;
use crate::protocol::{Claim, Replicated};

/// A command on a replication connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// Renews a range of the job's leases: the first index, and the count.
    Renew(usize, usize),
    Wait,
    /// Checks whether the server has enough replicas at all. Holds the count that WAIT returned.
    Count(u32),
}

/// The leases that one request wants replicated.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Job {
    server: u32,
    claims: Vec<Arc<Claim>>,
    wanted: u32,
    migration: MigrationFlags,
    times: Times,
    connection: Option<u32>,
    renewed: Vec<Result<Option<Moment>>>,
    /// The indexes of leases whose result in a batch may be wrong. Each is renewed again alone.
    unreliable: Vec<usize>,
    /// Whether the current WAIT is the final one, which lasts until the deadline.
    is_final_wait: bool,
}

/// The replication jobs in progress, and their connections.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Replicating {
    jobs: Numbered<u64, Job>,
    /// The jobs that wait for a free connection.
    waiting: VecDeque<u64>,
    /// The replication connections that no job uses.
    idle: Vec<u32>,
}

impl Replicating {
    /// Whether a server has reached its limit of replication connections in use.
    fn is_busy(&self, server: u32) -> bool {
        let uses = |job: &&Job| job.server == server && job.connection.is_some();
        self.jobs.values().filter(uses).count() >= MAX_CONNECTIONS
    }

    /// Takes the first job whose server is not busy.
    fn next_job(&mut self) -> Option<u64> {
        let mut busy = Vec::new();
        let at = self.waiting.iter().position(|request| {
            let Some(job) = self.jobs.get(request) else { return true };
            if !busy.contains(&job.server) && self.is_busy(job.server) {
                busy.push(job.server);
            }
            !busy.contains(&job.server)
        })?;
        self.waiting.remove(at)
    }
}

impl Servers {
    /// Renews leases, and waits until `wanted` replicas have them. [`ServerEvent::Replicated`]
    /// follows.
    #[expect(clippy::too_many_arguments, reason = "each is a fact of its own")]
    pub(super) fn replicate(
        &mut self,
        server: u32,
        request: u64,
        claims: Vec<Arc<Claim>>,
        wanted: u32,
        migration: MigrationFlags,
        times: Times,
        now: Moment,
    ) {
        // A renewal keeps this result if the WAIT behind it times out first.
        let unknown = || Err(Error::unavailable("the server did not answer in time"));
        let renewed = claims.iter().map(|_| unknown()).collect();
        let job = Job {
            server,
            claims,
            wanted,
            migration,
            times,
            connection: None,
            renewed,
            unreliable: Vec::new(),
            is_final_wait: false,
        };
        self.all.get_mut(&server).into_iter().for_each(|server| server.idle_checks = 0);
        self.replicating.jobs.insert(request, job);
        self.replicating.waiting.push_back(request);
        self.start_waiting_jobs(now);
    }

    /// Starts the waiting jobs for which a connection is idle, or may be opened.
    fn start_waiting_jobs(&mut self, now: Moment) {
        while let Some(request) = self.replicating.next_job() {
            let Some(job) = self.replicating.jobs.get(&request) else { continue };
            let (server, deadline) = (job.server, job.times.deadline);
            let is_usable = |number: &u32| {
                let connection = self.connections.get(number);
                connection.is_some_and(|connection| {
                    let state = connection.state.as_ref();
                    connection.server == server && state.is_some_and(ConnectionState::is_usable)
                })
            };
            let idle = self.replicating.idle.iter().position(is_usable);
            let idle = idle.map(|at| self.replicating.idle.swap_remove(at));
            let number = idle.unwrap_or_else(|| self.connect(server, deadline, now));
            if let Some(connection) = self.connections.get_mut(&number) {
                connection.replicates = true;
            }
            if let Some(job) = self.replicating.jobs.get_mut(&request) {
                job.connection = Some(number);
            }
            if idle.is_some() {
                self.start_job(request, now);
            }
        }
    }

    /// Starts the job of a connection whose login was accepted.
    pub(super) fn handle_replication_login(&mut self, number: u32, now: Moment) {
        let of = |job: &Job| job.connection == Some(number);
        let found = self.replicating.jobs.iter().find(|(_, job)| of(job));
        if let Some(request) = found.map(|(&request, _)| request) {
            self.start_job(request, now);
        }
    }

    fn start_job(&mut self, request: u64, now: Moment) {
        let Some(job) = self.replicating.jobs.get(&request) else { return };
        let mut at = 0;
        let mut ranges = Vec::new();
        for batch in batches(&job.claims, MAX_BATCH) {
            ranges.push((at, batch.len()));
            at += batch.len();
        }
        self.renew_and_wait(request, &ranges, now);
    }

    /// Sends the renewals for these ranges of a job's claims, followed by `WAIT`, in one pipeline.
    fn renew_and_wait(&mut self, request: u64, ranges: &[(usize, usize)], now: Moment) {
        let Some(job) = self.replicating.jobs.get_mut(&request) else { return };
        job.times.sent = now;
        let (server, times) = (job.server, job.times);
        let Some(server) = self.all.get(&server) else {
            // The node has left the cluster while the connection was being opened.
            return self.finish_job(request, &Err(taken_over()), now);
        };
        let Some(number) = job.connection else { return };
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Some(state) = &mut connection.state else { return };
        for &(at, count) in ranges {
            let claims = &job.claims[at..at + count];
            let mut call = renewal_call(&server.commands, claims, job.migration.is_split);
            call.asking = job.migration.asking;
            call.command = call.with_source();
            state.call(call, times, Sent::Replicating(request, Step::Renew(at, count)));
        }
        connection.next_timeout = connection.next_timeout.min(times.deadline);
        self.wait_for_replicas(request, times.deadline.min(now + FIRST_WAIT), now);
    }

    fn wait_for_replicas(&mut self, request: u64, until: Moment, now: Moment) {
        let Some(job) = self.replicating.jobs.get(&request) else { return };
        let wait = replication::wait(job.wanted, until.since(now));
        let (number, times) = (job.connection, Times { sent: now, deadline: until + WAIT_GRACE });
        self.send_job_command(number, request, &wait, Step::Wait, times);
    }

    fn send_job_command(
        &mut self,
        number: Option<u32>,
        request: u64,
        command: &Command,
        step: Step,
        times: Times,
    ) {
        let connection = number.and_then(|number| self.connections.get_mut(&number));
        if let Some(Connection { state: Some(state), next_timeout, .. }) = connection {
            state.command(command, times, Sent::Replicating(request, step));
            *next_timeout = (*next_timeout).min(times.deadline);
        }
    }

    pub(super) fn handle_replication_reply(
        &mut self,
        request: u64,
        step: Step,
        result: Result<Reply>,
        now: Moment,
    ) {
        let Some(job) = self.replicating.jobs.get_mut(&request) else { return };
        let connection = job.connection.and_then(|number| self.connections.get(&number));
        let why_ended = connection.and_then(|connection| connection.state.as_ref()?.why_ended());
        // A further command would keep the ended connection from being closed.
        if let (Some(why), Err(_), Step::Wait | Step::Count(_)) = (why_ended, &result, step) {
            let failure = Err(why.clone());
            return self.finish_job(request, &failure, now);
        }
        match step {
            Step::Renew(at, count) => {
                let mode = PushMode::None;
                let exchange =
                    Exchange { sent: job.times.sent, now, mode, jitter: 0.0, connection: 0 };
                for (at, result) in (at..).zip(split_renewals(result, count)) {
                    let claim = &job.claims[at];
                    let result = result.and_then(|reply| read_extend(claim, exchange, &reply));
                    if count > 1 && is_unreliable(&result) {
                        job.unreliable.push(at);
                    }
                    job.renewed[at] = result;
                }
            }
            // This WAIT does not cover the renewals that are repeated now, so another one follows.
            Step::Wait if !job.unreliable.is_empty() => {
                let alone: Vec<_> =
                    std::mem::take(&mut job.unreliable).into_iter().map(|at| (at, 1)).collect();
                self.renew_and_wait(request, &alone, now);
            }
            Step::Wait => match result.map_err(replication::explain_refusal) {
                Ok(Reply::Int(count)) => {
                    let count = u32::try_from(count).unwrap_or(0);
                    if count >= job.wanted || job.is_final_wait || now >= job.times.deadline {
                        return self.finish_job(request, &Ok(count), now);
                    }
                    let (number, times) = (job.connection, Times { sent: now, ..job.times });
                    self.send_job_command(
                        number,
                        request,
                        &replication::info_command(),
                        Step::Count(count),
                        times,
                    );
                }
                Ok(_) => {
                    let error = broken("the answer to another request came");
                    self.finish_job(request, &Err(error), now);
                }
                Err(error) => self.finish_job(request, &Err(error), now),
            },
            Step::Count(count) => {
                if !replication::has_replicas(&result, job.wanted) {
                    return self.finish_job(request, &Ok(count), now);
                }
                job.is_final_wait = true;
                let deadline = job.times.deadline;
                self.wait_for_replicas(request, deadline, now);
            }
        }
    }

    fn finish_job(&mut self, request: u64, count: &Result<u32>, now: Moment) {
        let Some(job) = self.replicating.jobs.remove(&request) else { return };
        if let Some(number) = job.connection {
            if count.is_ok() {
                self.replicating.idle.push(number);
            } else {
                self.close_connection(number, broken("replicas did not answer"), now);
                self.close_idle_replication(job.server, now);
            }
        }
        // If the renewal failed too, its error is the more helpful one.
        let with_count = |until: Result<_>| {
            let until = until?;
            count.clone().map(|count| Replicated { count, until })
        };
        let each = Ok(job.renewed.into_iter().map(with_count).collect());
        self.events.push_back(ServerEvent::Replicated { request, each });
        self.start_waiting_jobs(now);
    }

    /// Fails the job of a connection that has ended, if it had one.
    pub(super) fn handle_replication_break(&mut self, number: u32, why: &Error, now: Moment) {
        self.replicating.idle.retain(|&idle| idle != number);
        let of = |job: &Job| job.connection == Some(number);
        let found = self.replicating.jobs.iter().find(|(_, job)| of(job));
        if let Some((request, server)) = found.map(|(&request, job)| (request, job.server)) {
            self.replicating.jobs.remove(&request);
            self.close_idle_replication(server, now);
            self.events.push_back(ServerEvent::Replicated { request, each: Err(why.clone()) });
            self.start_waiting_jobs(now);
        }
    }

    /// Closes a server's idle replication connections, as another connection has failed. An expired
    /// login or a firewall affects them all, and a lease would expire while it tries each in turn.
    pub(super) fn close_idle_replication(&mut self, server: u32, now: Moment) {
        for number in self.replicating.idle.clone() {
            if self.connections.get(&number).is_some_and(|idle| idle.server == server) {
                self.close_connection(number, broken("another connection has failed"), now);
            }
        }
    }

    /// Fails the jobs whose deadline passed while they waited for a connection.
    pub(super) fn expire_waiting_jobs(&mut self, now: Moment) {
        let late = |job: &Job| job.connection.is_none() && job.times.deadline <= now;
        let late = self.replicating.jobs.iter().filter(|(_, job)| late(job));
        for request in late.map(|(&request, _)| request).collect::<Vec<_>>() {
            self.replicating.jobs.remove(&request);
            self.events.push_back(ServerEvent::Replicated {
                request,
                each: Err(replication::no_free_connection_error()),
            });
        }
    }

    /// Fails the jobs without a connection, as the client closes.
    pub(super) fn fail_waiting_for_replicas(&mut self) {
        for request in std::mem::take(&mut self.replicating.waiting) {
            self.replicating.jobs.remove(&request);
            self.events.push_back(ServerEvent::Replicated { request, each: Err(Error::closed()) });
        }
    }

    /// When to call [`expire_waiting_jobs`](Self::expire_waiting_jobs).
    pub(super) fn replication_timeout(&self) -> Moment {
        let waiting = self.replicating.jobs.values().filter(|job| job.connection.is_none());
        waiting.map(|job| job.times.deadline).fold(Moment::NEVER, Moment::min)
    }
}
