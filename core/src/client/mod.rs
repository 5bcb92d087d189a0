//! The client without I/O, which every language runs, and the simulator too.
//!
//! It joins the [`Machine`] and a protocol. It validates calls, owns the requests in flight,
//! bounds and cancels them, and decides which connection each one takes. Its *host* has the sockets,
//! the threads and the clock: `native` in a process, or `portable` in WebAssembly and in tests.
//! To follow a request, begin with `send/mod.rs`.
//!
//! After any input, the host drains [`poll_output`](Client::poll_output). A call never runs the
//! protocol, so it is cheap on any thread. When the client [needs a poll](Client::needs_poll), or at
//! its [timeout](Client::poll_timeout), the owner of the shared connections calls
//! [`poll_protocol`](Client::poll_protocol) and [`poll_transmit`](Client::poll_transmit).
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | call | one operation of the program, such as an acquire. It takes any number of requests |
//! | claim | a lock's name with the owner token and the TTL under which the client asks for it |
//! | attempt | the request that takes a lock for a claim. A *waiter's* attempt *joins* the lock's queue if the lock is taken, and a *single* attempt does not |
//! | grant | the server's decision that a claim holds its lock. A waiter hears of it from a message to its *listener*: the channel of the shared connection, or of a lane |
//! | offer | a grant to a drop-in's waiter that lasts only briefly, until a further attempt confirms it |
//! | short lease | a lease with a shorter TTL than the default |
//! | shared connection | the one to each server that the host's background thread runs for all callers |
//! | lane | a further connection that a caller writes and reads itself (`lanes/`) |
//! | turn | a call's place behind the earlier calls on its lock (`ordering/`) |
//! | window, backlog | the limit on the requests in flight to a server, and those that wait for room (`flow/`) |

mod commands;
mod flow;
#[cfg(feature = "model")]
mod invariants;
mod lanes;
mod leases;
mod listings;
#[cfg(feature = "model")]
mod observed;
mod ordering;
mod output;
mod queries;
mod requests;
mod resets;
mod send;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

pub(crate) use self::commands::{Command, wait_limit};
use self::flow::Flow;
#[cfg(any(feature = "model", not(target_family = "wasm")))]
pub(crate) use self::lanes::{Duty, LaneOutput, LaneUser};
use self::lanes::{HAS_LANES, Lanes};
#[cfg(feature = "model")]
pub use self::observed::Held;
use self::ordering::Order;
pub(crate) use self::output::{ConnectionEvent, Outcome, Output};
use self::queries::Query;
use self::requests::{Requests, Submission};
pub(crate) use self::send::Route;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::send::Sender;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::settings::LockDefaults;
pub(crate) use self::settings::{Settings, group_order, parse_url};
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::ids::CallId;
use crate::base::measurement::Measurement;
use crate::base::numbered::Numbered;
use crate::base::unhashed::Unhashed;
use crate::decisions::listing::Listing;
pub(crate) use crate::decisions::machine::{
    AcquireParams, LeaseInfo, ONCE, SetLoss, TokenRequest, TokenSetRequest, Tokens, released,
};
pub use crate::decisions::machine::{HeldLocks, Lock, SetEnd};
use crate::decisions::machine::{Machine, MachineConfig};
use crate::decisions::urgency::Urgency;
use crate::protocol::factory::AnyProtocol;
pub(crate) use crate::protocol::redis::fenced_set::FencedLocks;
use crate::protocol::{ConnectionId, Event, Input, Protocol, Signal};

/// A client of one backend, driven by its host.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(crate) struct Client {
    settings: Unhashed<Arc<Settings>>,
    /// The time that the host last reported.
    now: Moment,
    machine: Machine,
    protocol: AnyProtocol,
    phase: Phase,
    /// Whether the protocol may have events, or bytes to send.
    needs_poll: bool,
    requests: Requests,
    /// The queries to send again. They wait until the protocol has no more events, as the failure
    /// of the old connection may be among them, and would fail them, too.
    query_retries: Vec<(CallId, Query)>,
    order: Order,
    /// Hidden from the model checker, which has too few callers to fill a window.
    flow: Unhashed<Flow>,
    lanes: Lanes,
    /// When a server last sent anything. A response is no proof of that: a protocol also responds by
    /// itself, as after its session has expired.
    heard_at: Unhashed<Moment>,
    /// The shared connections that stay open only for their subscriptions, and end by a reset.
    postponed_resets: Numbered<ConnectionId, ()>,
    /// Hidden from the model checker, which lists no locks.
    listings: Unhashed<Numbered<CallId, Listing>>,
    /// The listings that wait for their next time slice, to match names.
    matching: Unhashed<VecDeque<CallId>>,
    outputs: VecDeque<Output>,
    /// The calls to report as [continuing](Output::Continues), after the outcomes.
    continuing: Vec<CallId>,
}

/// How far the protocol is with its shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Open,
    /// The shutdown begins once the host has taken the last bytes, and may last until this moment.
    Flushing(Moment),
    ShuttingDown,
    Closed,
}

impl Client {
    /// Creates a client that connects on first use. `label` is that of locks without one.
    pub(crate) fn new(
        settings: Arc<Settings>,
        protocol: AnyProtocol,
        tokens: Tokens,
        label: Arc<str>,
        now: Moment,
    ) -> Self {
        let backend = settings.backend;
        let config = MachineConfig {
            response_timeout: settings.response_timeout,
            prefix: settings.prefix.as_str().into(),
            default_label: label,
            recovery_pause: settings.defaults.recovery_pause,
            url: settings.server.as_str().into(),
            backend: backend.name,
            lets_linger: backend.lingers,
            expiries: backend.expiries,
            expires_leases: backend.expires_leases,
            max_set_size: backend.max_set_size,
        };
        let machine = Machine::new(config, tokens, now);
        Self {
            settings: Unhashed(settings),
            now,
            machine,
            protocol,
            phase: Phase::Open,
            needs_poll: false,
            requests: Requests::default(),
            query_retries: Vec::new(),
            order: Order::default(),
            flow: Unhashed::default(),
            lanes: Lanes::default(),
            heard_at: Unhashed(Moment::PAST),
            postponed_resets: Numbered::default(),
            listings: Unhashed::default(),
            matching: Unhashed::default(),
            outputs: VecDeque::new(),
            continuing: Vec::new(),
        }
    }

    pub(crate) fn settings(&self) -> &Arc<Settings> {
        &self.settings
    }

    /// Replaces the source of owner tokens.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn set_tokens(&mut self, tokens: Tokens) {
        self.machine.set_tokens(tokens);
    }

    /// Turns measuring on or off. Leases and waits that were counted always report their end.
    pub(crate) fn set_measuring(&mut self, is_on: bool) {
        self.machine.set_measuring(is_on);
    }

    /// Takes the measurements since the last call, if there are any.
    pub(crate) fn take_measurements(&mut self) -> Option<Vec<Measurement>> {
        self.machine.has_measurements().then(|| self.machine.take_measurements())
    }

    /// How soon the renewed leases and the waiters need the client to run. It may be too soon,
    /// unless it was just [refreshed](Self::refresh_urgency).
    pub(crate) fn urgency(&self) -> Urgency {
        self.machine.urgency()
    }

    /// Makes [`urgency`](Self::urgency) exact, by a scan of all leases and waiters.
    pub(crate) fn refresh_urgency(&mut self) {
        self.machine.refresh_urgency();
    }

    /// Whether the client has no lease, no request and no background work.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn is_unused(&self) -> bool {
        self.requests.is_empty() && !self.machine.is_busy()
    }

    /// Whether a request waits for its response.
    #[cfg(test)]
    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Whether a close has begun.
    pub(crate) fn is_closing(&self) -> bool {
        self.machine.is_closing()
    }

    /// Whether a close has ended, so that no connection is left.
    pub(crate) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// How many releases of a close the server has not confirmed.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn unreleased_count(&self) -> usize {
        self.machine.unreleased_count()
    }

    /// Handles what has happened on a shared connection.
    pub(crate) fn handle(&mut self, input: Input<'_>, now: Moment) {
        self.now = now;
        self.needs_poll = true;
        match &input {
            Input::Broken(id, _) => _ = self.postponed_resets.remove(id),
            Input::Received(..) => self.note_heard(),
            _ => {}
        }
        self.protocol.handle(input, now);
    }

    /// Handles a signal that does not come from the protocol: from the file store, or the system.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn handle_signal(&mut self, signal: Signal, now: Moment) {
        self.now = now;
        self.signal(signal);
        self.dispatch(Route::Background, None);
    }

    fn signal(&mut self, signal: Signal) {
        if HAS_LANES && signal == Signal::Reconnected {
            self.lanes.close_retired_soon(self.now);
        }
        if matches!(signal, Signal::Suspect(_)) {
            self.flow.reset_growth();
            self.protocol.note_restorables(self.machine.restorables());
        }
        let protocol = &self.protocol;
        self.machine.handle_signal(signal, &|lock: &str| protocol.status(lock), self.now);
    }

    /// Handles the timeout that [`poll_timeout`](Self::poll_timeout) gave. An early call is
    /// harmless. Pass on what has arrived first, or a response that is there may time out.
    pub(crate) fn handle_timeout(&mut self, now: Moment) {
        self.now = now;
        if self.protocol_timeout() <= now {
            self.protocol.note_leases(&mut self.machine.leased_locks(), now);
            self.handle(Input::Timeout, now);
        }
        if HAS_LANES {
            self.run_lane_timers();
        }
        // The backlog goes first, so that a call that has timed out in it gets an error that says so.
        if self.flow.next_deadline() <= now {
            self.run_backlog();
        }
        self.fail_overdue_turns();
        self.machine.handle_timeout(now);
        self.continue_matching();
        self.dispatch(Route::Background, None);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); [`Moment::NEVER`] if there is nothing
    /// to wait for.
    pub(crate) fn poll_timeout(&self) -> Moment {
        self.protocol_timeout().min(self.next_deadline())
    }

    /// As [`poll_timeout`](Self::poll_timeout), but in constant time, and without the protocol's
    /// timeout. That changes only together with [`needs_poll`](Self::needs_poll).
    pub(crate) fn next_deadline(&self) -> Moment {
        if !self.matching.is_empty() {
            return self.now;
        }
        let unsent = self.flow.next_deadline().min(self.order.turns.next_deadline());
        self.machine.poll_timeout().min(self.lanes.next_check()).min(unsent)
    }

    fn protocol_timeout(&self) -> Moment {
        if self.is_closed() { Moment::NEVER } else { self.protocol.poll_timeout() }
    }

    /// Whether [`poll_protocol`](Self::poll_protocol) has work to do.
    pub(crate) fn needs_poll(&self) -> bool {
        self.needs_poll
    }

    /// Runs the protocol until it needs the host to act on a connection, or has nothing left to do.
    pub(crate) fn poll_protocol(&mut self, now: Moment) -> Option<ConnectionEvent> {
        loop {
            self.submit_queued(now);
            let Some(event) = self.protocol.poll_event(now) else {
                if self.retry_queries() {
                    continue;
                }
                self.needs_poll = false;
                return self.poll_postponed_reset();
            };
            match event {
                Event::Connect(id, dial) => return Some(ConnectionEvent::Connect(id, dial)),
                Event::StartTls(id, name) => return Some(ConnectionEvent::StartTls(id, name)),
                Event::IdentifyPeer(id) => return Some(ConnectionEvent::IdentifyPeer(id)),
                Event::Close(id) => return Some(self.end_connection(id, false)),
                Event::Reset(id) => return Some(self.end_connection(id, true)),
                Event::ResetOnClose(id) => {
                    self.postponed_resets.insert(id, ());
                    return Some(ConnectionEvent::ResetOnClose(id));
                }
                Event::Response { id, response, is_last: true } => self.respond(id, response),
                Event::Response { id, response, .. } => self.respond_partially(id, response),
                Event::Signal(signal) => self.signal(signal),
                Event::EndLanes(group, end) if HAS_LANES => self.end_lanes(Some(group), &end),
                Event::EndLanes(..) => {}
                Event::Closed => {
                    self.phase = Phase::Closed;
                    self.outputs.push_back(Output::Closed);
                    self.machine.handle_shutdown();
                }
            }
            self.dispatch(Route::Background, None);
        }
    }

    /// Hands the queued requests to the protocol.
    ///
    /// The protocol measures a server's silence from then on. If calls submitted their requests
    /// themselves, a stalled host would make a healthy connection look dead.
    pub(crate) fn submit_queued(&mut self, now: Moment) {
        self.now = now;
        if self.flow.has_backlog() {
            self.run_backlog();
        }
        while let Some(submission) = self.requests.queue.pop_front() {
            match submission {
                Submission::Request(id, request, _) if self.is_closed() => {
                    self.respond(id, request.failed(Error::closed()));
                    self.dispatch(Route::Background, None);
                }
                Submission::Request(id, request, deadline) => {
                    self.protocol.submit(id, request, deadline, now);
                }
                Submission::Cancel(id) => self.protocol.cancel(id, now),
                Submission::Closing => self.protocol.handle(Input::Closing, now),
            }
        }
    }

    /// Appends the bytes that one shared connection has to send, and returns that connection.
    pub(crate) fn poll_transmit(&mut self, out: &mut Vec<u8>) -> Option<ConnectionId> {
        let connection = self.protocol.poll_transmit(out);
        self.needs_poll |= connection.is_some();
        if let (None, Phase::Flushing(until)) = (connection, self.phase) {
            self.phase = Phase::ShuttingDown;
            if HAS_LANES {
                self.close_lanes();
            }
            self.handle(Input::Shutdown { until }, self.now);
        }
        connection
    }
}
