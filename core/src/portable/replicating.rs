//! Waits until replicas have a lease. WAIT holds up all that is behind it, and is about what its own connection wrote
//! last, or, where that wrote nothing, about nothing: so it has a connection of its own, on which the lease is renewed
//! first. That always writes, and goes with the script's text: one that the server had forgotten would be sent again
//! behind WAIT.

use std::collections::VecDeque;
use std::sync::Arc;

use super::route::Manner;
use super::servers::{Connection, News, Sent, Servers};
use crate::backend::redis::answers::{Exchange, each_extended, read_extend};
use crate::backend::redis::command::Command;
use crate::backend::redis::extension::{MOST as TOGETHER, batches, extension, is_doubtful};
use crate::backend::redis::protocol::PushMode;
use crate::backend::redis::refusal::taken_over;
use crate::backend::redis::replication::{self, LATE, MOST, SOON};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::wire::{Times, broken};
use crate::backend::{Claim, Replicated};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::decisions::machine::numbered::Numbered;

/// What was asked on such a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// To renew so many leases, from this one on.
    Renew(usize, usize),
    Wait,
    /// Whether there are more replicas than the so many that have them.
    Count(u32),
}

/// Leases of which replicas are to know, for one request.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Job {
    server: u32,
    claims: Vec<Arc<Claim>>,
    wanted: u32,
    manner: Manner,
    times: Times,
    connection: Option<u32>,
    renewed: Vec<Result<Option<Moment>>>,
    /// Those whose answers among others may be wrong: each is renewed by itself.
    doubtful: Vec<usize>,
    /// Whether replicas were given all the time that there is.
    is_last: bool,
}

/// What is under way, and the connections for it.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Replicating {
    jobs: Numbered<u64, Job>,
    /// Those that wait until another one is done.
    waiting: VecDeque<u64>,
    /// Connections on which nobody waits now.
    idle: Vec<u32>,
}

impl Replicating {
    /// What waits for a connection ends without one.
    pub(super) fn begin_no_more(&mut self) {
        self.waiting.clear();
    }

    fn is_busy(&self) -> bool {
        self.jobs.values().filter(|job| job.connection.is_some()).count() >= MOST
    }
}

impl Servers {
    /// Renews leases, and waits until so many replicas know of that: [`News::Replicated`].
    #[expect(clippy::too_many_arguments, reason = "each is a fact of its own")]
    pub(super) fn replicate(
        &mut self,
        server: u32,
        request: u64,
        claims: Vec<Arc<Claim>>,
        wanted: u32,
        manner: Manner,
        times: Times,
        now: Moment,
    ) {
        let unknown = || Err(Error::unavailable("no lease was asked about"));
        let renewed = claims.iter().map(|_| unknown()).collect();
        let job = Job {
            server,
            claims,
            wanted,
            manner,
            times,
            connection: None,
            renewed,
            doubtful: Vec::new(),
            is_last: false,
        };
        self.replicating.jobs.insert(request, job);
        self.replicating.waiting.push_back(request);
        self.begin_replicating(now);
    }

    /// Begins with those for which there is a connection, or may be one.
    fn begin_replicating(&mut self, now: Moment) {
        while !self.replicating.is_busy()
            && let Some(request) = self.replicating.waiting.pop_front()
        {
            let Some(job) = self.replicating.jobs.get(&request) else { continue };
            let (server, deadline) = (job.server, job.times.deadline);
            let is_of_use = |number: &u32| {
                let connection = self.connections.get(number);
                connection.is_some_and(|connection| {
                    let wire = connection.wire.as_ref();
                    connection.server == server
                        && wire.is_some_and(super::super::backend::redis::wire::Wire::is_usable)
                })
            };
            let idle = self.replicating.idle.iter().position(is_of_use);
            let idle = idle.map(|at| self.replicating.idle.swap_remove(at));
            let number = idle.unwrap_or_else(|| self.connect(server, deadline, now));
            if let Some(connection) = self.connections.get_mut(&number) {
                connection.replicates = true;
            }
            if let Some(job) = self.replicating.jobs.get_mut(&request) {
                job.connection = Some(number);
            }
            if idle.is_some() {
                self.renew_first(request, now);
            }
        }
    }

    /// A connection's login was accepted.
    pub(super) fn may_replicate(&mut self, number: u32, now: Moment) {
        let of = |job: &Job| job.connection == Some(number);
        let found = self.replicating.jobs.iter().find(|(_, job)| of(job));
        if let Some(request) = found.map(|(&request, _)| request) {
            self.renew_first(request, now);
        }
    }

    fn renew_first(&mut self, request: u64, now: Moment) {
        let Some(job) = self.replicating.jobs.get(&request) else { return };
        let mut at = 0;
        let mut ranges = Vec::new();
        for batch in batches(&job.claims, TOGETHER) {
            ranges.push((at, batch.len()));
            at += batch.len();
        }
        self.renew_and_wait(request, &ranges, now);
    }

    /// All are on their way before the first is answered.
    fn renew_and_wait(&mut self, request: u64, ranges: &[(usize, usize)], now: Moment) {
        let Some(job) = self.replicating.jobs.get_mut(&request) else { return };
        job.times.sent = now;
        let (server, times) = (job.server, job.times);
        let Some(server) = self.all.get(&server) else {
            // It has left the cluster while the connection was opened.
            return self.have_replicated(request, &Err(taken_over()), now);
        };
        let Some(number) = job.connection else { return };
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let Some(wire) = &mut connection.wire else { return };
        for &(at, count) in ranges {
            let claims = &job.claims[at..at + count];
            let mut call = extension(&server.speaker, claims, job.manner.is_split);
            call.asking = job.manner.asking;
            call.command = call.with_source();
            wire.call(call, times, Sent::Replicating(request, Step::Renew(at, count)));
        }
        connection.alarm = connection.alarm.min(times.deadline);
        self.wait_for_replicas(request, times.deadline.min(now + SOON), now);
    }

    fn wait_for_replicas(&mut self, request: u64, until: Moment, now: Moment) {
        let Some(job) = self.replicating.jobs.get(&request) else { return };
        let wait = replication::wait(job.wanted, until.since(now));
        let (number, times) = (job.connection, Times { sent: now, deadline: until + LATE });
        self.ask_replicating(number, request, &wait, Step::Wait, times);
    }

    fn ask_replicating(
        &mut self,
        number: Option<u32>,
        request: u64,
        command: &Command,
        step: Step,
        times: Times,
    ) {
        let connection = number.and_then(|number| self.connections.get_mut(&number));
        if let Some(Connection { wire: Some(wire), alarm, .. }) = connection {
            wire.command(command, times, Sent::Replicating(request, step));
            *alarm = (*alarm).min(times.deadline);
        }
    }

    pub(super) fn replication_answered(
        &mut self,
        request: u64,
        step: Step,
        answer: Result<Reply>,
        now: Moment,
    ) {
        let Some(job) = self.replicating.jobs.get_mut(&request) else { return };
        match step {
            Step::Renew(at, count) => {
                let mode = PushMode::None;
                let exchange =
                    Exchange { sent: job.times.sent, now, mode, jitter: 0.0, connection: 0 };
                for (at, answer) in (at..).zip(each_extended(answer, count)) {
                    let claim = &job.claims[at];
                    let answer = answer.and_then(|reply| read_extend(claim, exchange, &reply));
                    if count > 1 && is_doubtful(&answer) {
                        job.doubtful.push(at);
                    }
                    job.renewed[at] = answer;
                }
            }
            // The first answer does not cover what is written behind it.
            Step::Wait if !job.doubtful.is_empty() => {
                let alone: Vec<_> =
                    std::mem::take(&mut job.doubtful).into_iter().map(|at| (at, 1)).collect();
                self.renew_and_wait(request, &alone, now);
            }
            Step::Wait => match answer.map_err(replication::refused) {
                Ok(Reply::Int(count)) => {
                    let count = u32::try_from(count).unwrap_or(0);
                    if count >= job.wanted || job.is_last || now >= job.times.deadline {
                        return self.have_replicated(request, &Ok(count), now);
                    }
                    let (number, times) = (job.connection, Times { sent: now, ..job.times });
                    self.ask_replicating(
                        number,
                        request,
                        &replication::ask(),
                        Step::Count(count),
                        times,
                    );
                }
                Ok(_) => {
                    let error = broken("the answer to another request came");
                    self.have_replicated(request, &Err(error), now);
                }
                Err(error) => self.have_replicated(request, &Err(error), now),
            },
            Step::Count(count) => {
                if !replication::has(&answer, job.wanted) {
                    return self.have_replicated(request, &Ok(count), now);
                }
                job.is_last = true;
                let deadline = job.times.deadline;
                self.wait_for_replicas(request, deadline, now);
            }
        }
    }

    fn have_replicated(&mut self, request: u64, count: &Result<u32>, now: Moment) {
        let Some(job) = self.replicating.jobs.remove(&request) else { return };
        if let Some(number) = job.connection {
            if count.is_ok() {
                self.replicating.idle.push(number);
            } else {
                self.close_connection(number, broken("replicas did not answer"), now);
            }
        }
        // What became of a renewal says more, if that failed, too.
        let with_count = |until: Result<_>| {
            let until = until?;
            count.clone().map(|count| Replicated { count, until })
        };
        let each = Ok(job.renewed.into_iter().map(with_count).collect());
        self.news.push_back(News::Replicated { request, each });
        self.begin_replicating(now);
    }

    /// A connection has ended; whether it was one of these.
    pub(super) fn replicating_broke(&mut self, number: u32, why: &Error, now: Moment) {
        self.replicating.idle.retain(|&idle| idle != number);
        let of = |job: &Job| job.connection == Some(number);
        let found = self.replicating.jobs.iter().find(|(_, job)| of(job));
        if let Some(request) = found.map(|(&request, _)| request) {
            self.replicating.jobs.remove(&request);
            self.news.push_back(News::Replicated { request, each: Err(why.clone()) });
            self.begin_replicating(now);
        }
    }

    /// Fails those whose time is over before they had a connection.
    pub(super) fn wake_replicating(&mut self, now: Moment) {
        let late = |job: &Job| job.connection.is_none() && job.times.deadline <= now;
        let late = self.replicating.jobs.iter().filter(|(_, job)| late(job));
        for request in late.map(|(&request, _)| request).collect::<Vec<_>>() {
            self.replicating.jobs.remove(&request);
            self.news.push_back(News::Replicated { request, each: Err(replication::too_many()) });
        }
    }

    /// When to call that.
    pub(super) fn replicating_next(&self) -> Moment {
        let waiting = self.replicating.jobs.values().filter(|job| job.connection.is_none());
        waiting.map(|job| job.times.deadline).fold(Moment::NEVER, Moment::min)
    }
}
