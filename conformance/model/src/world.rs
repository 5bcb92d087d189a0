//! The world: one server, a few clients, connections between them, and the time.

use std::collections::BTreeMap;
use std::sync::Arc;

use fencelock::Expiry;
use fencelock::model::Moment;
use fencelock_reference::Keyspace;

use crate::context::{Rule, RunContext, Seen, Violation};
use crate::event::{Direction, Event};
use crate::fingerprint::fingerprint;
use crate::host::{ClientHost, marked};
use crate::ledger::Ledger;
use crate::server::{START, Server};
use crate::setting::{Fault, LINGER, Setting};
use crate::user::Phase;
use crate::wire::{Command, Conn, Inbound, ScriptCall, Wire};

/// A state of the world.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) setting: Arc<Setting>,
    /// The clients' clock. The server has its own.
    pub(crate) now: Moment,
    pub(crate) server: Server,
    pub(crate) clients: Vec<Arc<ClientHost>>,
    pub(crate) wires: BTreeMap<Conn, Arc<Wire>>,
    pub(crate) ledger: Ledger,
    /// How many more faults may occur.
    pub(crate) budget: u8,
    /// The keyspace of a replica that lacks the last grant.
    pub(crate) replica: Option<Arc<Keyspace>>,
    /// The server's keyspace before its last loss of state.
    pub(crate) lost: Option<Arc<Keyspace>>,
    /// Whether the lock's slot is migrating to another server.
    pub(crate) is_moving: bool,
}

impl World {
    pub(crate) fn new(setting: &Arc<Setting>, ctx: &mut RunContext) -> Self {
        let clients = (0..setting.configs.len()).map(|c| ClientHost::new(setting, c));
        let mut world = Self {
            now: START,
            server: Server::new(),
            clients: clients.map(Arc::new).collect(),
            wires: BTreeMap::new(),
            ledger: Ledger::default(),
            budget: setting.budget,
            replica: None,
            lost: None,
            is_moving: false,
            setting: setting.clone(),
        };
        // A lock with a chosen token and no expiry is never withdrawn.
        world.ledger.allows_leftovers =
            setting.configs.iter().any(|one| one.chooses && one.expiry == Some(Expiry::Never));
        for (c, config) in setting.configs.iter().enumerate() {
            if config.connected {
                world.join(c, ctx);
            }
        }
        world
    }

    /// The fingerprint that identifies this state.
    pub(crate) fn fingerprint(&self) -> u64 {
        let Self { now, server, clients, wires, ledger, budget, replica, lost, is_moving, .. } =
            self;
        fingerprint(&(now, server, clients, wires, ledger, budget, is_moving, replica, lost))
    }

    /// Mutable access to a client, which is cloned first if other states share it.
    pub(crate) fn client(&mut self, c: usize) -> &mut ClientHost {
        Arc::make_mut(&mut self.clients[c]).invalidate_fingerprint()
    }

    pub(crate) fn wire(&mut self, conn: Conn) -> Option<&mut Wire> {
        self.wires.get_mut(&conn).map(Arc::make_mut)
    }

    pub(crate) fn wires_of(&self, c: usize) -> impl Iterator<Item = (Conn, &Wire)> {
        let of = Conn::new(c, 0)..Conn::new(c + 1, 0);
        self.wires.range(of).map(|(&conn, wire)| (conn, &**wire))
    }

    /// Removes the connections that are closed and can have no further effect.
    pub(crate) fn forget_gone(&mut self) {
        let gone = |wire: &Wire| {
            let idle = wire.requests.is_empty();
            // For a connection without messages, it does not matter when the server notices the close.
            let heard = wire.closed_gracefully || !wire.gets_messages;
            !wire.client_open && (!wire.server_open || idle && heard)
        };
        let conns: Vec<Conn> =
            self.wires.iter().filter(|(_, wire)| gone(wire)).map(|(&conn, _)| conn).collect();
        for conn in conns {
            self.wires.remove(&conn);
            self.disconnect(conn);
        }
    }

    fn disconnect(&mut self, conn: Conn) {
        self.server.change(|keyspace| keyspace.disconnect(conn.0));
    }

    /// The client closes its end; what it has sent arrives, unless the connection breaks.
    pub(crate) fn close(&mut self, conn: Conn) {
        let now = self.now;
        if let Some(wire) = self.wire(conn) {
            wire.client_open = false;
            wire.closed = now;
            wire.closed_gracefully = true;
            wire.replies.clear();
        }
        self.forget_gone();
    }

    /// The server closes a connection.
    pub(crate) fn cut(&mut self, conn: Conn) {
        if let Some(wire) = self.wire(conn) {
            wire.server_open = false;
            wire.requests.clear();
            wire.replies.push_back(Inbound::End);
        }
        self.disconnect(conn);
        self.forget_gone();
    }

    /// Applies an event, and checks the rules.
    pub(crate) fn apply(&mut self, event: Event, ctx: &mut RunContext) -> Result<(), Violation> {
        if event.costs_budget() {
            self.budget = self.budget.saturating_sub(1);
            self.ledger.had_fault |= !matches!(event, Event::Caller(..));
        }
        match event {
            Event::Begin(who, wait_limit) => self.begin(who, wait_limit, ctx),
            Event::Accept(who) => self.accept(who, ctx),
            Event::Release(who) => self.release(who, ctx),
            Event::Execute(conn) => self.execute(conn, ctx),
            Event::Receive(conn) => self.receive(conn, ctx),
            Event::Notice(conn) => {
                self.wires.remove(&conn);
                self.disconnect(conn);
            }
            Event::Advance => self.advance(ctx),
            Event::Resume(c) => {
                self.client(c).set_running(true, false);
                self.fire(c, ctx);
            }
            Event::ForeignRelease => {
                self.ledger.foreign = None;
                self.server.change(|keyspace| {
                    keyspace.compare_and_delete(crate::server::L, crate::server::FOREIGN)
                });
            }
            Event::Moved => self.moved(),
            Event::Memory => self.server.change(|keyspace| keyspace.set_out_of_memory(false)),
            Event::World(fault) => self.inject_server_fault(fault, ctx),
            Event::Client(fault, c) => self.inject_client_fault(fault, c),
            Event::Caller(fault, who) => self.apply_caller_action(fault, who, ctx),
            Event::Wire(fault, conn, way) => self.inject_wire_fault(fault, conn, way, ctx),
        }
        self.check(ctx);
        ctx.violation.take().map_or(Ok(()), Err)
    }

    fn inject_client_fault(&mut self, fault: Fault, c: usize) {
        if fault == Fault::Stall {
            self.client(c).set_running(true, true);
            return;
        }
        self.client(c).set_running(false, false);
        self.ledger.allows_leftovers = true;
        let now = self.now;
        let conns: Vec<Conn> = self.wires_of(c).map(|(conn, _)| conn).collect();
        for conn in conns {
            if let Some(wire) = self.wire(conn) {
                wire.client_open = false;
                wire.closed = now;
                wire.closed_gracefully = fault == Fault::Crash;
                wire.replies.clear();
            }
        }
        self.forget_gone();
    }

    fn inject_wire_fault(
        &mut self,
        fault: Fault,
        conn: Conn,
        way: Direction,
        ctx: &mut RunContext,
    ) {
        // A client that was confirming its leases may now retry only later.
        self.ledger.saw_replaced.clear();
        match fault {
            Fault::Cut => self.cut(conn),
            Fault::Reset => {
                self.reset_connection(conn, ctx);
            }
            _ => {
                let Some(wire) = self.wire(conn) else { return };
                match (fault, way) {
                    (Fault::Slow, Direction::ToServer) => wire.slow_requests = true,
                    (Fault::Slow, _) => wire.slow_replies = true,
                    (Fault::Twice, _) => {
                        if let Some(first) = wire.replies.front().cloned() {
                            wire.replies.push_front(first);
                        }
                    }
                    _ => {
                        wire.replies.pop_front();
                        ctx.observe(Seen::LostMessage);
                    }
                }
            }
        }
    }

    /// Advances time to the next moment at which something is due.
    fn advance(&mut self, ctx: &mut RunContext) {
        if let Some(next) = self.next_moment() {
            self.pass(next, ctx);
        }
    }

    /// Advances time to `next`, and fires the timers that are due.
    pub(crate) fn pass(&mut self, next: Moment, ctx: &mut RunContext) {
        let was_held = !self.server.holders().is_empty();
        self.now = next;
        self.server.set_clock(next);
        if was_held && self.server.is_free() {
            ctx.observe(Seen::ServerExpiry);
        }
        for c in 0..self.clients.len() {
            if self.clients[c].is_alive() && !self.clients[c].is_stalled() {
                self.fire(c, ctx);
            }
        }
    }

    /// When something is due next, in whole µs.
    pub(crate) fn next_moment(&self) -> Option<Moment> {
        let awake = |c: &usize| self.clients[*c].is_alive() && !self.clients[*c].is_stalled();
        let clients = (0..self.clients.len()).filter(awake).map(|c| self.due(c));
        let slow = self.wires.values().any(|wire| wire.slow_requests || wire.slow_replies);
        let step = slow.then(|| self.now + self.setting.ttl() / 2);
        // The holder of a lingering lock may release it in the middle of the linger time.
        let soon = |wanted: &Moment| self.now < *wanted + LINGER * 2;
        let mut caller_views = self.clients.iter().flat_map(|client| client.caller_views());
        let is_short = caller_views.any(|user| user.phase == Phase::Shares);
        let section = self.ledger.wanted.filter(soon).filter(|_| is_short);
        let section = section.map(|_| self.now + LINGER / 2);
        let next = clients.chain(self.server.lapses()).chain(step).chain(section).min()?;
        (next < Moment::NEVER).then(|| {
            let micros = next.nanos().div_ceil(1000).max(self.now.nanos() / 1000 + 1);
            Moment::from_nanos(micros * 1000)
        })
    }

    /// Whether something is in flight that has to arrive before time advances.
    pub(crate) fn in_flight(&self) -> bool {
        self.wires.iter().any(|(conn, wire)| {
            let Some(client) = self.clients.get(conn.client()) else { return false };
            let there = self.has_request(wire) && !wire.slow_requests;
            let back = !wire.replies.is_empty() && !wire.slow_replies && !client.is_stalled();
            wire.client_open && (there || back)
        })
    }

    /// Executes the next request of a connection on the server.
    pub(crate) fn execute(&mut self, conn: Conn, ctx: &mut RunContext) {
        let (now, ttl) = (self.now, self.setting.ttl());
        let Some(wire) = self.wire(conn) else { return };
        wire.slow_requests = false;
        let (orphan, late) = (!wire.client_open, now.since(wire.closed) >= ttl);
        match self.take_request(conn) {
            Some(Command::Plain(words)) => {
                let reply = self.plain(conn, &words);
                self.reply(conn, Inbound::Plain(reply));
            }
            Some(Command::Accept) => self.reply(conn, Inbound::Accepted),
            Some(Command::Script(call)) => {
                let is_guarded = !call.guard_args.is_empty();
                assert_eq!(is_guarded, self.setting.may_evict(), "the guard of {}", call.name);
                if orphan {
                    ctx.observe(Seen::DelayedRequest);
                    if late && call.name.starts_with("acquire") {
                        self.ledger.allows_leftovers = true;
                    }
                }
                let call = self.single_key_variant(conn, call, ctx);
                self.note_shared_token(conn, &call);
                self.run(conn, &call, ctx);
            }
            None => {}
        }
        self.forget_gone();
    }

    pub(crate) fn reply(&mut self, conn: Conn, reply: Inbound) {
        if let Some(wire) = self.wire(conn).filter(|wire| wire.client_open) {
            wire.replies.push_back(reply);
        }
    }

    /// Runs a script, and sends its reply and the messages that it publishes.
    pub(crate) fn run(&mut self, conn: Conn, call: &ScriptCall, ctx: &mut RunContext) {
        let before = self.server.clone();
        let (reply, published) = ctx.runner.run(&mut self.server, call);
        ctx.note(|| format!("    {} → {}", call.name, crate::trace::value(&reply)));
        if before.is_evicted && before.holders().iter().any(|it| self.server.is_held_by(it)) {
            ctx.observe(Seen::Rebuilt);
        }
        self.check_script(&before, call, &reply, ctx);
        let answer = Inbound::Reply(marked(reply, &call.mark));
        let push_first = self.setting.push_first;
        if !push_first {
            self.reply(conn, answer.clone());
        }
        for message in published.iter() {
            if message.to.is_empty() {
                ctx.violate(Rule::HandOver, "a grant message had no receiver");
            }
            for &to in &message.to {
                let open = self.wire(Conn(to)).is_some_and(|wire| wire.client_open);
                if open {
                    self.reply(Conn(to), Inbound::Push(message.payload.clone()));
                } else {
                    ctx.observe(Seen::LostMessage);
                }
            }
        }
        if push_first {
            self.reply(conn, answer);
        }
    }
}
