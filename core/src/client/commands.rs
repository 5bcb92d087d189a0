//! The calls that a program can make, and how they are cancelled.

use std::sync::Arc;
use std::time::Duration;

use super::lanes::HAS_LANES;
use super::queries::Query;
use super::requests::Submission;
use super::{
    AcquireParams, Client, Lock, ONCE, Output, Route, SetEnd, TokenRequest, TokenSetRequest,
};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::ids::{CallId, LeaseId, SetId};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::listing::{Listing, Selection};
use crate::decisions::machine::Machine;
use crate::protocol::{Protocol, Request};

/// A call. It ends with one [`Output::Ended`](super::Output::Ended), unless it is cancelled.
pub(crate) enum Command<'a> {
    /// Connects, unless the client is already connected.
    Connect,
    /// Acquires a lock that [`Settings::check_lock`](super::Settings::check_lock) has accepted.
    Acquire(&'a Arc<Lock>, AcquireParams),
    /// Continues the acquire whose lease was not [accepted](Client::accept).
    Resume(LeaseId),
    /// Releases a lease. After `limit` the call fails, and the release continues in the background.
    Release { lease: LeaseId, limit: Option<Duration> },
    /// Releases the leases that a set has left, with one outcome. `limit` is as for `Release`.
    ReleaseSet { set: SetId, end: SetEnd, limit: Option<Duration> },
    /// Has the server confirm the leases of a set that are renewed, with one outcome.
    #[cfg(not(target_family = "wasm"))]
    ConfirmSet(SetId),
    /// Renews a lease now, for its full TTL.
    Renew(LeaseId),
    /// Marks a lease's job as done, so that no other client runs it again.
    MarkDone(LeaseId),
    /// Ends a lease, and leaves its lock taken for this long.
    #[cfg(not(target_family = "wasm"))]
    AbandonFor(LeaseId, Duration),
    /// Ends a lease, and leaves its lock taken for `keep`. `text` is set at once, and adopts the
    /// lease if the call succeeds.
    Detach { lease: LeaseId, keep: Option<Duration>, text: &'a mut String },
    /// Acts on a lock by its owner token alone.
    ByToken(TokenRequest<'a>),
    /// Acts on several locks by their owner tokens. A new expiry is set for all of them or for none.
    ByTokens(TokenSetRequest<'a>),
    /// Waits until the id of a lock's first holder differs from `known`, which is empty for a free
    /// lock. Without `known`, any state counts.
    Watch { name: &'a str, known: Option<&'a str> },
    /// Looks up a lock's holders and its number of waiters.
    Inspect(&'a str),
    /// Inspects the locks that are in use, up to this many, in the order of their names.
    List(Selection, usize),
    /// Ends the current holder's lease, and grants the lock to the next waiter.
    ForceRelease(&'a str),
    /// Sends a request as it is, with this response timeout.
    #[cfg(not(target_family = "wasm"))]
    Query(Request, Duration),
    /// Rejects new calls, ends every wait with `Closed`, and lets leases continue for this grace
    /// period. Then it releases the remaining leases and closes the connections, within 1 s of
    /// the last confirmed release. A further call can shorten the grace period.
    Close(Duration),
    /// As `Close`, for the program's exit: leases that are held stay held and renewed, and the call
    /// ends with the releases that have begun.
    CloseAtExit,
    /// Closes the client, and leaves the held leases to expire.
    #[cfg(not(target_family = "wasm"))]
    CloseAndAbandon,
}

/// Converts a timeout: `None` is no limit, and zero makes one attempt.
pub(crate) fn wait_limit(timeout: Option<Duration>) -> WaitLimit {
    match timeout {
        None => WaitLimit::Forever,
        Some(Duration::ZERO) => ONCE,
        Some(time) => WaitLimit::For(time),
    }
}

impl Command<'_> {
    /// Whether only a drop-in makes this call.
    fn is_of_drop_in(&self) -> bool {
        match self {
            Self::Acquire(lock, _) => lock.options.tries_first(),
            _ => matches!(self, Self::ByToken(_) | Self::ByTokens(_)),
        }
    }
}

#[cfg(not(target_family = "wasm"))]
impl Command<'_> {
    /// The lock that the call names.
    pub(crate) fn lock(&self) -> Option<&str> {
        match self {
            Self::Acquire(lock, _) => Some(&lock.name),
            Self::ByToken(TokenRequest { name, .. })
            | Self::Watch { name, .. }
            | Self::Inspect(name)
            | Self::ForceRelease(name) => Some(name),
            Self::Query(request, _) => request.lock(),
            _ => None,
        }
    }

    /// The moment by which this call normally ends, if it starts now. Retries can make it last longer.
    pub(crate) fn expected_end(&self, response_timeout: Duration, now: Moment) -> Moment {
        match self {
            Self::Acquire(_, AcquireParams { wait_limit: WaitLimit::Once(time), .. }) => {
                now + response_timeout.min(*time)
            }
            Self::Acquire(_, params) => params.wait_limit.until(params.since),
            Self::Resume(_) | Self::Watch { .. } => Moment::NEVER,
            _ => now + response_timeout,
        }
    }
}

impl Client {
    /// Starts a call, whose id the host chooses. `route` says which requests its caller can send.
    ///
    /// # Errors
    ///
    /// If the call is refused, as for an invalid name. It then has no output.
    pub(crate) fn start(
        &mut self,
        call: CallId,
        command: Command<'_>,
        route: Route,
        now: Moment,
    ) -> Result<()> {
        self.now = now;
        let is_on_set = matches!(command, Command::ReleaseSet { .. } | Command::ByTokens(_));
        if command.is_of_drop_in() {
            self.order.note_drop_in();
        }
        let started = self.begin(call, command, now);
        let has_own_request = self.dispatch_call(route, Some(call), is_on_set);
        if !has_own_request && route == (Route::Thread { stays: false }) {
            self.continuing.push(call);
        }
        if is_on_set && self.protocol.lanes().is_some() {
            // The caller writes the requests, as it would on its lane.
            self.outputs.push_back(Output::Flush);
        }
        started
    }

    fn begin(&mut self, call: CallId, command: Command<'_>, now: Moment) -> Result<()> {
        let machine = &mut self.machine;
        let settings = &*self.settings;
        match command {
            Command::Connect => {
                return self.query(call, Query::new(Request::Connect, settings.connect_timeout));
            }
            Command::Acquire(lock, params) => machine.acquire(call, lock, params, now),
            Command::Resume(lease) => machine.resume(lease, call, now),
            Command::Release { lease, limit } => {
                machine.release(lease, call, limit, now);
                self.note_lease_ended(lease);
            }
            Command::ReleaseSet { set, end, limit } => {
                machine.release_set(set, call, (end, limit), now);
                self.note_set_ended(set);
            }
            #[cfg(not(target_family = "wasm"))]
            Command::ConfirmSet(set) => machine.confirm_set(set, call, now),
            Command::Renew(lease) => machine.renew(lease, call, now),
            Command::MarkDone(lease) => machine.mark_done(lease, call, now),
            #[cfg(not(target_family = "wasm"))]
            Command::AbandonFor(lease, keep) => {
                machine.let_lapse_for(lease, call, keep, now);
                self.note_lease_ended(lease);
            }
            Command::Detach { lease, keep, text } => {
                *text = machine.detach(lease, call, keep, now)?;
                self.note_lease_ended(lease);
            }
            Command::ByToken(request) => {
                settings.check_name(request.name)?;
                let request =
                    TokenRequest { min_replicas: settings.defaults.min_replicas, ..request };
                machine.act_on_token(call, request, now).map_err(|error| error.at(request.name))?;
            }
            Command::ByTokens(request) => {
                request.locks.iter().try_for_each(|(name, _)| {
                    settings.check_name(name).map_err(|error| error.at(name))
                })?;
                machine.act_on_tokens(call, request, settings.defaults.min_replicas, now)?;
            }
            Command::Watch { name, known } => {
                settings.check_name(name)?;
                machine.watch(call, name, known, now);
            }
            Command::Inspect(name) => {
                settings.check_name(name)?;
                let request = Request::Inspect { name: name.into() };
                return self.query(call, Query::new(request, settings.response_timeout));
            }
            Command::List(names, limit) => {
                names.check()?;
                return self.begin_listing(call, Listing::new(names, limit));
            }
            Command::ForceRelease(name) => {
                settings.check_name(name)?;
                let request = Request::ForceRelease { name: name.into() };
                return self.query(call, Query::new(request, settings.response_timeout));
            }
            #[cfg(not(target_family = "wasm"))]
            Command::Query(request, timeout) => {
                return self.query(call, Query::new(request, timeout));
            }
            Command::Close(grace) => self.begin_close(|machine| machine.close(call, grace, now)),
            Command::CloseAtExit => self.begin_close(|machine| machine.close_at_exit(call, now)),
            #[cfg(not(target_family = "wasm"))]
            Command::CloseAndAbandon => self.begin_close(|it| it.close_and_abandon(call, now)),
        }
        Ok(())
    }

    fn begin_close(&mut self, close: impl FnOnce(&mut Machine)) {
        close(&mut self.machine);
        self.fail_matching();
        self.queue(Submission::Closing);
        if HAS_LANES {
            self.settle_all_lanes();
        }
    }

    /// Reports the end of a set and of each of its leases. Losses are reported separately.
    fn note_set_ended(&mut self, set: SetId) {
        let members = self.machine.members_of_set(set).iter();
        self.outputs.extend(members.map(|&lease| Output::LeaseEnded(lease, None)));
        self.outputs.push_back(Output::SetEnded(set));
    }

    /// Cancels an acquire, a watch or a listing: it has no further output, and a lock that it gets
    /// is released. An inspection that waits in a backlog fails. Any other call continues.
    pub(crate) fn cancel(&mut self, call: CallId, route: Route, now: Moment) {
        self.now = now;
        if self.listings.remove(&call).is_some() {
            self.matching.retain(|other| *other != call);
        }
        self.drop_inspection(call);
        self.machine.give_up(call, now);
        self.dispatch(route, None);
    }
}
