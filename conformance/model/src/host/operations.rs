//! The operations that the world performs on a client.

use fencelock::model::{Moment, Token, WaitLimit};
use fencelock::portable::{CallerKind, Client};

use super::{Caller, CallerState, ClientHost};
use crate::clients::Clients;
use crate::context::{Rule, RunContext, Seen};
use crate::event::CallerId;
use crate::rules::HEARTBEAT;
use crate::server::START;
use crate::setting::{Fault, Setting};
use crate::user::{CallerView, Phase};
use crate::wire::{Conn, Inbound, name};
use crate::world::World;

impl ClientHost {
    /// Creates a client in its initial state.
    pub(crate) fn new(setting: &Setting, c: usize) -> Self {
        let url = if setting.resp2 { "redis://server?protocol=2" } else { "redis://server" };
        let tokens = c as u64 * 1000;
        let Ok(mut client) = Client::counted(url, &name(c).to_string(), tokens, START) else {
            unreachable!("the URL is right")
        };
        let callers = setting.configs[c].callers;
        if setting.clients == Clients::Native {
            client.enable_lanes(callers.into(), setting.own_listeners);
        }
        let caller = Caller { state: CallerState::Idle, rounds: setting.rounds };
        Self {
            client,
            alive: true,
            stalled: false,
            callers: vec![caller; usize::from(callers)],
            calls: 0,
            number: std::sync::OnceLock::new(),
        }
    }

    /// Ends a lease without waiting. Its release takes another connection than the next attempt, as
    /// when an event loop drops a lease and a thread acquires next.
    fn leave_elsewhere(&mut self, lease: u32, now: Moment) -> bool {
        let kind = self.client.set_caller(CallerKind::Hosted);
        let has_left = self.client.leave(lease, now);
        self.client.set_caller(kind);
        has_left
    }

    /// Whether the client's process is still running.
    pub(crate) fn is_alive(&self) -> bool {
        self.alive
    }

    /// Whether the client's timers are late: the process was stopped, or gets no CPU.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled
    }

    pub(crate) fn set_running(&mut self, alive: bool, stalled: bool) {
        (self.alive, self.stalled) = (alive, stalled);
    }

    pub(crate) fn caller_views(&self) -> Vec<CallerView> {
        let user = |caller: &Caller| CallerView {
            phase: match caller.state {
                CallerState::Idle => Phase::Idle,
                CallerState::Wants { .. } => Phase::Wants,
                CallerState::Granted { .. } => Phase::Granted,
                CallerState::Holds { .. } => Phase::Holds,
                CallerState::Keeps(_) => Phase::Keeps,
                CallerState::Shares { .. } => Phase::Shares,
                CallerState::Leaves { .. } | CallerState::Acts { .. } => Phase::Leaves,
            },
            rounds: caller.rounds,
        };
        self.callers.iter().map(user).collect()
    }

    /// Whether any caller wants or holds the lock.
    pub(crate) fn is_busy(&self) -> bool {
        self.callers.iter().any(|caller| caller.state != CallerState::Idle)
    }

    /// Whether the client will do nothing more on its own.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.is_busy() && self.client.is_at_rest()
    }

    /// Whether the client remembers any lease.
    pub(crate) fn has_leases(&self) -> bool {
        !self.client.is_at_rest()
    }

    /// Whether the client will still use or withdraw this token.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        self.client.knows(token)
    }
}

impl World {
    /// Connects and subscribes a client before the path starts.
    pub(crate) fn join(&mut self, c: usize, ctx: &mut RunContext) {
        let now = self.now;
        self.client(c).client.connect(0, now);
        self.settle(c, ctx);
        let next = |world: &Self| {
            let mut wires = world.wires_of(c);
            wires.find(|(_, wire)| !wire.requests.is_empty()).map(|(conn, _)| conn)
        };
        while let Some(conn) = next(self) {
            self.execute(conn, ctx);
            self.deliver_next(conn);
            self.settle(c, ctx);
        }
    }

    /// Whether a client has an open connection.
    pub(crate) fn is_connected(&self, c: usize) -> bool {
        self.clients[c].client.is_connected()
    }

    /// Whether a client is waiting for a response, or for a connection.
    pub(crate) fn is_asking(&self, c: usize) -> bool {
        self.clients[c].alive && self.clients[c].client.is_asking()
    }

    /// When a client's next timer is due.
    pub(crate) fn due(&self, c: usize) -> Moment {
        self.clients[c].client.wake_at()
    }

    /// Fires a client's timers that are due.
    pub(crate) fn fire(&mut self, c: usize, ctx: &mut RunContext) {
        let now = self.now;
        if self.clients[c].client.wake_at() <= now {
            self.client(c).client.wake(now);
            self.settle(c, ctx);
        }
    }

    /// A caller begins to acquire.
    pub(crate) fn begin(&mut self, who: CallerId, wait_limit: WaitLimit, ctx: &mut RunContext) {
        self.acquire(who, wait_limit);
        self.settle(who.client, ctx);
    }

    /// A holder releases the lock.
    pub(crate) fn release(&mut self, who: CallerId, ctx: &mut RunContext) {
        if self.release_by_token(who) {
            return self.settle(who.client, ctx);
        }
        let (now, confirms) = (self.now, self.setting.configs[who.client].confirms);
        let host = self.client(who.client);
        let caller = usize::from(who.caller);
        let (CallerState::Holds { lease } | CallerState::Shares { lease }) =
            host.callers[caller].state
        else {
            return;
        };
        if !confirms && host.leave_elsewhere(lease, now) {
            host.callers[caller].state = CallerState::Idle;
            ctx.observe(Seen::Unconfirmed);
            return self.settle(who.client, ctx);
        }
        let seen = host.client.lease(lease).map(|seen| (seen.token, seen.until));
        let held = seen.filter(|_| host.client.clone().is_held(lease, now));
        let call = host.next_call();
        host.callers[caller].state = CallerState::Leaves { call, lease, held };
        host.release_with_companions(lease, call, now);
        self.settle(who.client, ctx);
    }

    /// Performs an optional action of a caller, such as giving up or renewing by hand.
    pub(crate) fn apply_caller_action(
        &mut self,
        fault: Fault,
        who: CallerId,
        ctx: &mut RunContext,
    ) {
        let now = self.now;
        let host = self.client(who.client);
        let call = host.next_call();
        let state = &mut host.callers[usize::from(who.caller)].state;
        match (fault, *state) {
            (Fault::GiveUp, CallerState::Wants { call, .. }) => {
                *state = CallerState::Idle;
                host.client.give_up(call, now);
            }
            (Fault::Discard, CallerState::Holds { lease }) => {
                *state = CallerState::Idle;
                host.client.release(lease, call, None, now);
                host.client.discard(lease, now);
            }
            (Fault::Abandon, CallerState::Holds { lease }) => {
                *state = CallerState::Idle;
                let token = host.client.lease(lease).map(|lease| lease.token);
                host.client.discard(lease, now);
                if let Some(token) = token {
                    self.ledger.excuse(token);
                }
            }
            (Fault::Renew, CallerState::Holds { lease }) => host.client.renew(lease, call, now),
            (_, CallerState::Keeps(_)) => self.change_expiry(fault, who),
            _ => {}
        }
        self.settle(who.client, ctx);
    }

    /// Delivers the next item on a connection to its client, and handles the client's reaction.
    pub(crate) fn receive(&mut self, conn: Conn, ctx: &mut RunContext) {
        let next = self.wires.get(&conn).and_then(|wire| wire.replies.front());
        ctx.is_message = matches!(next, Some(Inbound::Push(_)));
        self.deliver_next(conn);
        self.settle(conn.client(), ctx);
    }

    /// Notifies a client that a connection broke, and handles the client's reaction.
    pub(crate) fn reset_connection(&mut self, conn: Conn, ctx: &mut RunContext) {
        let host = &self.clients[conn.client()];
        if self.setting.own_listeners && host.is_busy() && host.client.is_lane(conn.0 % 1000) {
            ctx.observe(Seen::ListenerLost);
        }
        self.deliver_close(conn);
        self.settle(conn.client(), ctx);
    }

    /// Checks that every waiter of this client will get a message, or poll in time.
    pub(crate) fn check_waiters(&self, c: usize, ctx: &mut RunContext) {
        let host = &self.clients[c];
        let waits = host.callers.iter().any(|one| matches!(one.state, CallerState::Wants { .. }));
        let looks = host.client.looks_in_time(self.now);
        if waits && !(looks && host.client.wake_at() <= self.now + HEARTBEAT) {
            ctx.violate(
                Rule::WaiterProgress,
                format!("nothing will wake the waiters of {}", name(c)),
            );
        }
    }
}
