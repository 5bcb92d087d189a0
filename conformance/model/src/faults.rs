//! Lists the events that are enabled in a state, and injects server faults.

use std::time::Duration;

use fencelock::model::{Moment, valid_until};

use fencelock_reference::Keyspace;

use crate::context::{RunContext, Seen};
use crate::event::{CallerId, Direction, Event};
use crate::server::{F, FOREIGN, L, Q};
use crate::setting::Fault;
use crate::user::{CallerView, Phase};
use crate::wire::{Conn, Inbound, ScriptCall, Wire};
use crate::world::World;

/// How far the server's clock steps, in µs.
const STEP: i64 = 30_000_000;
/// How long the record of a released lock stays beside a watermark, in µs.
const RECORD_LIFE: i64 = 120_001_000;
/// The TTL of a foreign holder's lock.
const FOREIGN_TTL: Duration = Duration::from_secs(30);
/// The index of the dead client whose waiters [`Fault::Ghosts`] adds.
const GHOST: usize = 9;

impl World {
    /// The events that are enabled in this state.
    pub(crate) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (&conn, wire) in &self.wires {
            if wire.server_open && self.has_request(wire) {
                events.push(Event::Execute(conn));
            }
            if wire.client_open && !wire.replies.is_empty() {
                events.push(Event::Receive(conn));
            }
            if !wire.client_open {
                events.push(Event::Notice(conn));
            }
        }
        for (c, client) in self.clients.iter().enumerate().filter(|(_, client)| client.is_alive()) {
            for (caller, user) in (0_u8..).zip(client.caller_views()) {
                self.push_caller_events(CallerId { client: c, caller }, user, &mut events);
            }
            if client.is_stalled() {
                events.push(Event::Resume(c));
            }
        }
        if self.ledger.foreign.is_some() {
            events.push(Event::ForeignRelease);
        }
        if self.server.keyspace().is_out_of_memory() {
            events.push(Event::Memory);
        }
        if self.is_moving {
            events.push(Event::Moved);
        }
        if !self.in_flight() && self.next_moment().is_some() {
            events.push(Event::Advance);
        }
        if self.budget > 0 {
            self.push_faults(&mut events);
        }
        events
    }

    fn push_caller_events(&self, who: CallerId, user: CallerView, events: &mut Vec<Event>) {
        match user.phase {
            Phase::Idle if user.rounds > 0 && self.may_begin(who) => {
                let wait_limits = self.setting.wait_limits;
                events.extend(wait_limits.iter().map(|&wait_limit| Event::Begin(who, wait_limit)));
            }
            Phase::Granted => events.push(Event::Accept(who)),
            Phase::Holds | Phase::Shares | Phase::Keeps => events.push(Event::Release(who)),
            _ => {}
        }
    }

    /// Symmetry reduction: among identical clients or callers, the first one always starts first.
    fn may_begin(&self, who: CallerId) -> bool {
        let rounds = self.setting.rounds;
        let has_begun =
            |c: usize, caller: usize| self.clients[c].caller_views()[caller].rounds < rounds;
        let caller = usize::from(who.caller);
        if caller > 0 {
            let alike = self.setting.configs[who.client].wants.len() == 1;
            return !alike || has_begun(who.client, caller - 1);
        }
        !self.setting.is_symmetric() || who.client == 0 || has_begun(who.client - 1, 0)
    }

    fn push_faults(&self, events: &mut Vec<Event>) {
        for &fault in self.setting.faults {
            match fault {
                Fault::Slow | Fault::Drop | Fault::Twice | Fault::Cut | Fault::Reset => {
                    for (&conn, wire) in self.wires.iter().filter(|(_, wire)| wire.client_open) {
                        push_wire_faults(fault, conn, wire, events);
                    }
                }
                Fault::Stall | Fault::Crash | Fault::Vanish => {
                    for (c, client) in self.clients.iter().enumerate() {
                        let awake = client.is_alive() && !client.is_stalled() && client.is_busy();
                        if awake && (fault != Fault::Stall || self.due(c) < Moment::NEVER) {
                            events.push(Event::Client(fault, c));
                        }
                    }
                }
                Fault::GiveUp
                | Fault::Discard
                | Fault::Abandon
                | Fault::Renew
                | Fault::Shorten
                | Fault::Prolong
                | Fault::Add
                | Fault::Persist
                | Fault::ProlongOutside => {
                    self.push_caller_faults(fault, events);
                }
                fault => {
                    if self.is_fault_enabled(fault) {
                        events.push(Event::World(fault));
                    }
                }
            }
        }
    }

    fn push_caller_faults(&self, fault: Fault, events: &mut Vec<Event>) {
        for (c, client) in self.clients.iter().enumerate().filter(|(_, client)| client.is_alive()) {
            for (caller, user) in (0_u8..).zip(client.caller_views()) {
                let fits = match user.phase {
                    Phase::Wants => fault == Fault::GiveUp,
                    Phase::Holds => matches!(fault, Fault::Discard | Fault::Abandon | Fault::Renew),
                    Phase::Keeps => !matches!(fault, Fault::GiveUp | Fault::Discard | Fault::Renew),
                    _ => false,
                };
                if fits {
                    events.push(Event::Caller(fault, CallerId { client: c, caller }));
                }
            }
        }
    }

    fn is_fault_enabled(&self, fault: Fault) -> bool {
        let keyspace = self.server.keyspace();
        let taken = keyspace.entry(L).is_some();
        match fault {
            Fault::Ghosts => taken && self.ledger.ghosts == 0,
            Fault::Foreign => !taken,
            Fault::Delete => taken,
            Fault::Evict => taken && !self.server.is_evicted,
            Fault::BackAfterExpiry => {
                !taken && keyspace.entry(Q).is_none() && keyspace.entry(F).is_some()
            }
            Fault::SameToken => self.server.is_fixed() && self.ledger.same_token.is_none(),
            Fault::EvictQueue => keyspace.entry(Q).is_some(),
            Fault::Promote => self.replica.is_some(),
            Fault::Return => self.lost.is_some(),
            Fault::Move => !self.is_moving && !keyspace.is_empty(),
            Fault::Full => !keyspace.is_out_of_memory(),
            _ => !keyspace.is_empty(),
        }
    }

    /// Injects a fault of the server or its environment.
    pub(crate) fn inject_server_fault(&mut self, fault: Fault, ctx: &mut RunContext) {
        // After another fault, clients can't be expected to notice a failover immediately.
        self.ledger.saw_replaced.clear();
        match fault {
            Fault::Ghosts => self.ghosts(ctx),
            Fault::Back => {
                self.ledger.back = true;
                self.step_clock(-STEP);
            }
            Fault::BackAfterExpiry => {
                self.ledger.back = true;
                self.step_clock(RECORD_LIFE);
                if self.server.keyspace().entry(F).is_none() {
                    ctx.observe(Seen::RecordExpiry);
                }
                self.step_clock(-RECORD_LIFE - STEP);
            }
            Fault::Slew => {
                // A second slew would exceed the allowed clock drift.
                self.ledger.outside_guarantee |= std::mem::replace(&mut self.ledger.slewed, true);
                let clients = 0..self.clients.len();
                let shortest = clients.map(|c| self.setting.ttl_ms_of(c)).min();
                self.step_clock(i64::try_from(shortest.unwrap_or(0)).unwrap_or(0) * 10);
            }
            Fault::Forward => {
                self.ledger.outside_guarantee = true;
                self.step_clock(STEP);
            }
            Fault::Flush => self.lose(ctx, |world| world.server.change(Keyspace::flush)),
            Fault::Delete => {
                // The record of the last fence survives.
                let lost = self.ledger.lost;
                self.lose(ctx, |world| {
                    world.server.change(|keyspace| keyspace.delete(L));
                });
                self.ledger.lost = lost;
            }
            Fault::Evict => {
                // Only the fences of a free lock may be lost. Exclusion is still promised.
                self.ledger.lost = true;
                self.server.evict();
                self.pass(self.now + Duration::from_millis(1), ctx);
            }
            Fault::EvictQueue => {
                self.server.change(|keyspace| keyspace.delete(Q));
            }
            Fault::Promote => {
                let Some(replica) = self.replica.take() else { return };
                self.lose(ctx, |world| {
                    world.server.change(|keyspace| keyspace.go_back_to(&replica));
                });
                self.replaced();
            }
            Fault::Return => {
                let Some(lost) = self.lost.clone() else { return };
                self.lose(ctx, |world| {
                    world.server.change(|keyspace| keyspace.go_back_to(&lost));
                });
                self.replaced();
            }
            Fault::Restart => {
                self.lose(ctx, |world| world.server.change(Keyspace::flush));
                self.replaced();
            }
            Fault::SameToken => self.take_with_same_token(),
            Fault::Move => self.is_moving = true,
            Fault::Full => self.server.change(|keyspace| keyspace.set_out_of_memory(true)),
            Fault::Foreign => self.take_as_other_library(ctx),
            _ => {}
        }
    }

    fn take_as_other_library(&mut self, ctx: &mut RunContext) {
        let ttl = u64::try_from(FOREIGN_TTL.as_millis()).unwrap_or(0);
        if self.server.change(|keyspace| keyspace.set_nx_px(L, FOREIGN, ttl)) {
            ctx.observe(Seen::Foreign);
            self.ledger.foreign = Some(valid_until(self.now, FOREIGN_TTL));
        }
    }

    /// Applies a change that loses server state. Mutual exclusion is no longer promised afterwards.
    fn lose(&mut self, ctx: &mut RunContext, change: impl FnOnce(&mut Self)) {
        self.ledger.outside_guarantee = true;
        self.ledger.lost = true;
        self.ledger.foreign = None;
        self.ledger.same_token = None;
        if self.setting.faults.contains(&Fault::Return) {
            self.lost = Some(self.server.keyspace().clone());
        }
        change(self);
        // A real server never makes two grants in one µs, so no fence is ahead of its clock. In the
        // model, time stands still between steps, so it has to advance when state is lost.
        self.pass(self.now + Duration::from_millis(1), ctx);
    }

    fn step_clock(&mut self, deadline: i64) {
        self.server.ahead += deadline;
        self.server.set_clock(self.now);
    }

    /// Queues three waiters of a client whose host then vanishes. The server notices that later.
    fn ghosts(&mut self, ctx: &mut RunContext) {
        self.ledger.ghosts = 3;
        let nowhere = Conn::new(GHOST, 0);
        let mut wire = Wire::new(true);
        wire.client_open = false;
        wire.closed = self.now;
        self.wires.insert(nowhere, std::sync::Arc::new(wire));
        self.server.change(|keyspace| {
            keyspace.subscribe(nowhere.0, fencelock::model::channel("Z"));
        });
        let builder = fencelock::model::CommandBuilder::new("Z", "");
        for number in 1..=3 {
            let claim = fencelock::model::Claim::new(
                crate::tokens::LOCK.into(),
                crate::tokens::token(GHOST, number),
                self.setting.ttl_ms,
                "".into(),
            );
            let mode = fencelock::model::PushMode::Channel;
            let call = ScriptCall::new("acquire", &builder.acquire(&claim, true, mode));
            self.run(nowhere, &call, ctx);
        }
    }

    /// Records that another server has taken over, or that the same one has restarted.
    fn replaced(&mut self) {
        let clients = 0..self.clients.len();
        self.ledger.saw_replaced = clients.filter(|&c| self.is_connected(c)).collect();
        self.cut_all();
    }

    pub(crate) fn cut_all(&mut self) {
        let conns: Vec<Conn> = self.wires.keys().copied().collect();
        for conn in conns {
            self.cut(conn);
        }
    }
}

fn push_wire_faults(fault: Fault, conn: Conn, wire: &Wire, events: &mut Vec<Event>) {
    let message = matches!(wire.replies.front(), Some(Inbound::Push(_)));
    let idle = wire.requests.is_empty() && wire.replies.is_empty();
    match fault {
        Fault::Slow => {
            if !wire.requests.is_empty() && !wire.slow_requests {
                events.push(Event::Wire(fault, conn, Direction::ToServer));
            }
            if !wire.replies.is_empty() && !wire.slow_replies {
                events.push(Event::Wire(fault, conn, Direction::ToClient));
            }
        }
        Fault::Drop | Fault::Twice if message => {
            events.push(Event::Wire(fault, conn, Direction::ToClient));
        }
        Fault::Cut | Fault::Reset
            if (!idle || wire.gets_messages) && (fault == Fault::Reset || wire.server_open) =>
        {
            events.push(Event::Wire(fault, conn, Direction::Both));
        }
        _ => {}
    }
}
