//! The world: one server, a few clients, connections between them, and the time.

use std::collections::BTreeMap;
use std::sync::Arc;

use fencelock::model::Moment;
use fencelock_reference::Keyspace;

use crate::event::{Event, Way};
use crate::fingerprint::fingerprint;
use crate::lab::{Lab, Rule, Seen, Violation};
use crate::ledger::Ledger;
use crate::server::{START, Server};
use crate::setting::{Fault, LINGER, Setting};
use crate::user::Stand;
use crate::whole::{Whole, marked};
use crate::wire::{Command, Conn, Inbound, ScriptCall, Wire};

/// A state of the world.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) setting: Arc<Setting>,
    /// The clock of everybody but the server.
    pub(crate) now: Moment,
    pub(crate) server: Server,
    pub(crate) clients: Vec<Arc<Whole>>,
    pub(crate) wires: BTreeMap<Conn, Arc<Wire>>,
    pub(crate) ledger: Ledger,
    /// How much may still go wrong.
    pub(crate) budget: u8,
    /// What a replica knows that has not heard of the last grant.
    pub(crate) replica: Option<Arc<Keyspace>>,
    /// What the server had before its last loss.
    pub(crate) lost: Option<Arc<Keyspace>>,
    /// The lock's slot is just moving to another server.
    pub(crate) is_moving: bool,
}

impl World {
    pub(crate) fn new(setting: &Arc<Setting>, lab: &mut Lab) -> Self {
        let clients = (0..setting.parties.len()).map(|c| Whole::new(setting, c));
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
        for (c, party) in setting.parties.iter().enumerate() {
            if party.connected {
                world.join(c, lab);
            }
        }
        world
    }

    /// The number by which the state is known again.
    pub(crate) fn number(&self) -> u64 {
        let Self { now, server, clients, wires, ledger, budget, replica, lost, is_moving, .. } =
            self;
        fingerprint(&(now, server, clients, wires, ledger, budget, is_moving, replica, lost))
    }

    /// A client that is about to change.
    pub(crate) fn client(&mut self, c: usize) -> &mut Whole {
        Arc::make_mut(&mut self.clients[c]).changing()
    }

    pub(crate) fn wire(&mut self, conn: Conn) -> Option<&mut Wire> {
        self.wires.get_mut(&conn).map(Arc::make_mut)
    }

    pub(crate) fn wires_of(&self, c: usize) -> impl Iterator<Item = (Conn, &Wire)> {
        let of = Conn::new(c, 0)..Conn::new(c + 1, 0);
        self.wires.range(of).map(|(&conn, wire)| (conn, &**wire))
    }

    /// Connections that nobody has at either end any more.
    pub(crate) fn forget_gone(&mut self) {
        let gone = |wire: &Wire| {
            let idle = wire.requests.is_empty();
            // Nothing depends on when the server hears of the end of one without messages.
            let heard = wire.goodbye || !wire.hears;
            !wire.open_here && (!wire.open_there || idle && heard)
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
            wire.open_here = false;
            wire.closed = now;
            wire.goodbye = true;
            wire.replies.clear();
        }
        self.forget_gone();
    }

    /// The server closes a connection.
    pub(crate) fn cut(&mut self, conn: Conn) {
        if let Some(wire) = self.wire(conn) {
            wire.open_there = false;
            wire.requests.clear();
            wire.replies.push_back(Inbound::End);
        }
        self.disconnect(conn);
        self.forget_gone();
    }

    /// Something happens, and the rules are looked at.
    pub(crate) fn apply(&mut self, event: Event, lab: &mut Lab) -> Result<(), Violation> {
        if event.costs() {
            self.budget = self.budget.saturating_sub(1);
            self.ledger.troubled |= !matches!(event, Event::Caller(..));
        }
        match event {
            Event::Begin(who, patience) => self.begin(who, patience, lab),
            Event::Accept(who) => self.accept(who, lab),
            Event::Release(who) => self.release(who, lab),
            Event::Execute(conn) => self.execute(conn, lab),
            Event::Receive(conn) => self.receive(conn, lab),
            Event::Notice(conn) => {
                self.wires.remove(&conn);
                self.disconnect(conn);
            }
            Event::Advance => self.advance(lab),
            Event::Resume(c) => {
                self.client(c).set_running(true, false);
                self.fire(c, lab);
            }
            Event::ForeignRelease => {
                self.ledger.foreign = None;
                self.server.change(|keyspace| {
                    keyspace.compare_and_delete(crate::server::L, crate::server::FOREIGN)
                });
            }
            Event::Moved => self.moved(),
            Event::Memory => self.server.change(|keyspace| keyspace.set_out_of_memory(false)),
            Event::World(fault) => self.go_wrong(fault, lab),
            Event::Client(fault, c) => self.client_goes_wrong(fault, c),
            Event::Caller(fault, who) => self.stray(fault, who, lab),
            Event::Wire(fault, conn, way) => self.wire_goes_wrong(fault, conn, way, lab),
        }
        self.check(lab);
        lab.violation.take().map_or(Ok(()), Err)
    }

    fn client_goes_wrong(&mut self, fault: Fault, c: usize) {
        if fault == Fault::Stall {
            self.client(c).set_running(true, true);
            return;
        }
        self.client(c).set_running(false, false);
        self.ledger.untidy = true;
        let now = self.now;
        let conns: Vec<Conn> = self.wires_of(c).map(|(conn, _)| conn).collect();
        for conn in conns {
            if let Some(wire) = self.wire(conn) {
                wire.open_here = false;
                wire.closed = now;
                wire.goodbye = fault == Fault::Crash;
                wire.replies.clear();
            }
        }
        self.forget_gone();
    }

    fn wire_goes_wrong(&mut self, fault: Fault, conn: Conn, way: Way, lab: &mut Lab) {
        // Whoever was asking asks again later.
        self.ledger.saw_replaced.clear();
        match fault {
            Fault::Cut => self.cut(conn),
            Fault::Reset => {
                self.broke(conn, lab);
            }
            _ => {
                let Some(wire) = self.wire(conn) else { return };
                match (fault, way) {
                    (Fault::Slow, Way::There) => wire.slow_there = true,
                    (Fault::Slow, _) => wire.slow_back = true,
                    (Fault::Twice, _) => {
                        if let Some(first) = wire.replies.front().cloned() {
                            wire.replies.push_front(first);
                        }
                    }
                    _ => {
                        wire.replies.pop_front();
                        lab.saw(Seen::LostMessage);
                    }
                }
            }
        }
    }

    /// Time passes until something is due.
    fn advance(&mut self, lab: &mut Lab) {
        if let Some(next) = self.next_moment() {
            self.pass(next, lab);
        }
    }

    /// Time passes until a moment.
    pub(crate) fn pass(&mut self, next: Moment, lab: &mut Lab) {
        let was_held = !self.server.holders().is_empty();
        self.now = next;
        self.server.set_clock(next);
        if was_held && self.server.is_free() {
            lab.saw(Seen::Lapse);
        }
        for c in 0..self.clients.len() {
            if self.clients[c].is_alive() && !self.clients[c].is_stalled() {
                self.fire(c, lab);
            }
        }
    }

    /// When something is due next, in whole µs.
    pub(crate) fn next_moment(&self) -> Option<Moment> {
        let awake = |c: &usize| self.clients[*c].is_alive() && !self.clients[*c].is_stalled();
        let clients = (0..self.clients.len()).filter(awake).map(|c| self.due(c));
        let slow = self.wires.values().any(|wire| wire.slow_there || wire.slow_back);
        let step = slow.then(|| self.now + self.setting.ttl() / 2);
        // Who got a lingering lock may be done with it in the middle of that time.
        let soon = |wanted: &Moment| self.now < *wanted + LINGER * 2;
        let mut users = self.clients.iter().flat_map(|client| client.users());
        let is_short = users.any(|user| user.stand == Stand::Shares);
        let section = self.ledger.wanted.filter(soon).filter(|_| is_short);
        let section = section.map(|_| self.now + LINGER / 2);
        let next = clients.chain(self.server.lapses()).chain(step).chain(section).min()?;
        (next < Moment::NEVER).then(|| {
            let micros = next.nanos().div_ceil(1000).max(self.now.nanos() / 1000 + 1);
            Moment::from_nanos(micros * 1000)
        })
    }

    /// Something is on its way that will arrive before much time passes.
    pub(crate) fn in_flight(&self) -> bool {
        self.wires.iter().any(|(conn, wire)| {
            let Some(client) = self.clients.get(conn.client()) else { return false };
            let there = self.has_request(wire) && !wire.slow_there;
            let back = !wire.replies.is_empty() && !wire.slow_back && !client.is_stalled();
            wire.open_here && (there || back)
        })
    }

    /// The server carries out the next request of a connection.
    pub(crate) fn execute(&mut self, conn: Conn, lab: &mut Lab) {
        let (now, ttl) = (self.now, self.setting.ttl());
        let Some(wire) = self.wire(conn) else { return };
        wire.slow_there = false;
        let (orphan, late) = (!wire.open_here, now.since(wire.closed) >= ttl);
        match self.take_request(conn) {
            Some(Command::Plain(words)) => {
                let reply = self.plain(conn, &words);
                self.reply(conn, Inbound::Plain(reply));
            }
            Some(Command::Accept) => self.reply(conn, Inbound::Accepted),
            Some(Command::Script(call)) => {
                if orphan {
                    lab.saw(Seen::Straggler);
                    if late && call.name.starts_with("acquire") {
                        self.ledger.untidy = true;
                    }
                }
                let call = self.call_now(conn, call, lab);
                self.note_shared_token(conn, &call);
                self.run(conn, &call, lab);
            }
            None => {}
        }
        self.forget_gone();
    }

    pub(crate) fn reply(&mut self, conn: Conn, reply: Inbound) {
        if let Some(wire) = self.wire(conn).filter(|wire| wire.open_here) {
            wire.replies.push_back(reply);
        }
    }

    /// Runs a script, and sends its answer and what it publishes.
    pub(crate) fn run(&mut self, conn: Conn, call: &ScriptCall, lab: &mut Lab) {
        let before = self.server.clone();
        let (reply, published) = lab.runner.run(&mut self.server, call);
        lab.note(|| format!("    {} → {}", call.name, crate::trace::value(&reply)));
        self.look(&before, call, &reply, lab);
        let answer = Inbound::Reply(marked(reply, &call.mark));
        let push_first = self.setting.push_first;
        if !push_first {
            self.reply(conn, answer.clone());
        }
        for message in published.iter() {
            if message.to.is_empty() {
                lab.broken(Rule::HandOn, "a grant was published to nobody");
            }
            for &to in &message.to {
                let open = self.wire(Conn(to)).is_some_and(|wire| wire.open_here);
                if open {
                    self.reply(Conn(to), Inbound::Push(message.payload.clone()));
                } else {
                    lab.saw(Seen::LostMessage);
                }
            }
        }
        if push_first {
            self.reply(conn, answer);
        }
    }
}
