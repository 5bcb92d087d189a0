//! What can happen next in a state, and what goes wrong with the server.

use std::time::Duration;

use fencelock::model::{Moment, valid_until};

use fencelock_reference::Keyspace;

use crate::event::{Event, Way, Who};
use crate::lab::{Lab, Seen};
use crate::server::{FOREIGN, L, Q};
use crate::setting::Fault;
use crate::user::{Stand, User};
use crate::wire::{Conn, Inbound, ScriptCall, Wire};
use crate::world::World;

/// How far the server's clock steps, in µs.
const STEP: i64 = 30_000_000;
/// How long a foreign holder takes the lock for.
const FOREIGN_TTL: Duration = Duration::from_secs(30);
/// Whose client died before the story begins.
const GHOST: usize = 9;

impl World {
    /// What can happen next.
    pub(crate) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (&conn, wire) in &self.wires {
            if wire.open_there && self.has_request(wire) {
                events.push(Event::Execute(conn));
            }
            if wire.open_here && !wire.replies.is_empty() {
                events.push(Event::Receive(conn));
            }
            if !wire.open_here {
                events.push(Event::Notice(conn));
            }
        }
        for (c, client) in self.clients.iter().enumerate().filter(|(_, client)| client.is_alive()) {
            for (caller, user) in (0_u8..).zip(client.users()) {
                self.wishes(Who { client: c, caller }, user, &mut events);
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
            self.troubles(&mut events);
        }
        events
    }

    fn wishes(&self, who: Who, user: User, events: &mut Vec<Event>) {
        match user.stand {
            Stand::Idle if user.rounds > 0 && self.may_begin(who) => {
                let patiences = self.setting.patiences;
                events.extend(patiences.iter().map(|&patience| Event::Begin(who, patience)));
            }
            Stand::Granted => events.push(Event::Accept(who)),
            Stand::Holds | Stand::Shares | Stand::Keeps => events.push(Event::Release(who)),
            _ => {}
        }
    }

    /// Of clients that are like each other, and of callers, the first begins first.
    fn may_begin(&self, who: Who) -> bool {
        let rounds = self.setting.rounds;
        let has_begun = |c: usize, caller: usize| self.clients[c].users()[caller].rounds < rounds;
        let caller = usize::from(who.caller);
        if caller > 0 {
            let alike = self.setting.parties[who.client].wants.len() == 1;
            return !alike || has_begun(who.client, caller - 1);
        }
        !self.setting.symmetric() || who.client == 0 || has_begun(who.client - 1, 0)
    }

    fn troubles(&self, events: &mut Vec<Event>) {
        for &fault in self.setting.faults {
            match fault {
                Fault::Slow | Fault::Drop | Fault::Twice | Fault::Cut | Fault::Reset => {
                    for (&conn, wire) in self.wires.iter().filter(|(_, wire)| wire.open_here) {
                        wire_troubles(fault, conn, wire, events);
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
                    self.caller_troubles(fault, events);
                }
                fault => {
                    if self.may_go_wrong(fault) {
                        events.push(Event::World(fault));
                    }
                }
            }
        }
    }

    fn caller_troubles(&self, fault: Fault, events: &mut Vec<Event>) {
        for (c, client) in self.clients.iter().enumerate().filter(|(_, client)| client.is_alive()) {
            for (caller, user) in (0_u8..).zip(client.users()) {
                let fits = match user.stand {
                    Stand::Wants => fault == Fault::GiveUp,
                    Stand::Holds => matches!(fault, Fault::Discard | Fault::Abandon | Fault::Renew),
                    Stand::Keeps => !matches!(fault, Fault::GiveUp | Fault::Discard | Fault::Renew),
                    _ => false,
                };
                if fits {
                    events.push(Event::Caller(fault, Who { client: c, caller }));
                }
            }
        }
    }

    fn may_go_wrong(&self, fault: Fault) -> bool {
        let keyspace = self.server.keyspace();
        let taken = keyspace.entry(L).is_some();
        match fault {
            Fault::Ghosts => taken && self.ledger.ghosts == 0,
            Fault::Foreign => !taken,
            Fault::Evict => taken,
            Fault::EvictQueue => keyspace.entry(Q).is_some(),
            Fault::Promote => self.replica.is_some(),
            Fault::Return => self.lost.is_some(),
            Fault::Move => !self.is_moving && !keyspace.is_empty(),
            Fault::Full => !keyspace.is_out_of_memory(),
            _ => !keyspace.is_empty(),
        }
    }

    /// Something goes wrong with the server, or with the world.
    pub(crate) fn go_wrong(&mut self, fault: Fault, lab: &mut Lab) {
        // Nobody hears at once of what else happens.
        self.ledger.saw_replaced.clear();
        match fault {
            Fault::Ghosts => self.ghosts(lab),
            Fault::Back => {
                self.ledger.back = true;
                self.step_clock(-STEP);
            }
            Fault::Slew => {
                // Twice would be more than the drift allows for.
                self.ledger.beyond |= std::mem::replace(&mut self.ledger.slewed, true);
                let clients = 0..self.clients.len();
                let shortest = clients.map(|c| self.setting.ttl_ms_of(c)).min();
                self.step_clock(i64::try_from(shortest.unwrap_or(0)).unwrap_or(0) * 10);
            }
            Fault::Forward => {
                self.ledger.beyond = true;
                self.step_clock(STEP);
            }
            Fault::Flush => self.lose(lab, |world| world.server.change(Keyspace::flush)),
            Fault::Evict => {
                // The fence's record stays.
                let lost = self.ledger.lost;
                self.lose(lab, |world| {
                    world.server.change(|keyspace| keyspace.delete(L));
                });
                self.ledger.lost = lost;
            }
            Fault::EvictQueue => {
                self.server.change(|keyspace| keyspace.delete(Q));
            }
            Fault::Promote => {
                let Some(replica) = self.replica.take() else { return };
                self.lose(lab, |world| {
                    world.server.change(|keyspace| keyspace.go_back_to(&replica));
                });
                self.replaced();
            }
            Fault::Return => {
                let Some(lost) = self.lost.clone() else { return };
                self.lose(lab, |world| {
                    world.server.change(|keyspace| keyspace.go_back_to(&lost));
                });
                self.replaced();
            }
            Fault::Restart => {
                self.lose(lab, |world| world.server.change(Keyspace::flush));
                self.replaced();
            }
            Fault::Move => self.is_moving = true,
            Fault::Full => self.server.change(|keyspace| keyspace.set_out_of_memory(true)),
            Fault::Foreign => {
                let ttl = u64::try_from(FOREIGN_TTL.as_millis()).unwrap_or(0);
                if self.server.change(|keyspace| keyspace.set_nx_px(L, FOREIGN, ttl)) {
                    lab.saw(Seen::Foreign);
                    self.ledger.foreign = Some(valid_until(self.now, FOREIGN_TTL));
                }
            }
            _ => {}
        }
    }

    /// State is lost: exclusion is promised no more.
    fn lose(&mut self, lab: &mut Lab, change: impl FnOnce(&mut Self)) {
        self.ledger.beyond = true;
        self.ledger.lost = true;
        self.ledger.foreign = None;
        if self.setting.faults.contains(&Fault::Return) {
            self.lost = Some(self.server.keyspace().clone());
        }
        change(self);
        // A server makes no two grants in one µs, so that no fence is ahead of its clock; here
        // time stands still between steps, and must pass before state is lost.
        self.pass(self.now + Duration::from_millis(1), lab);
    }

    fn step_clock(&mut self, deadline: i64) {
        self.server.ahead += deadline;
        self.server.set_clock(self.now);
    }

    /// Three of another client join, and its host vanishes; the server hears of that later.
    fn ghosts(&mut self, lab: &mut Lab) {
        self.ledger.ghosts = 3;
        let nowhere = Conn::new(GHOST, 0);
        let mut wire = Wire::new(true);
        wire.open_here = false;
        wire.closed = self.now;
        self.wires.insert(nowhere, std::sync::Arc::new(wire));
        self.server.change(|keyspace| {
            keyspace.subscribe(nowhere.0, fencelock::model::channel("Z"));
        });
        let speaker = fencelock::model::Speaker::new("Z", "");
        for number in 1..=3 {
            let claim = fencelock::model::Claim::new(
                crate::tokens::LOCK.into(),
                crate::tokens::token(GHOST, number),
                self.setting.ttl_ms,
                "".into(),
            );
            let mode = fencelock::model::PushMode::Channel;
            let call = ScriptCall::new("acquire", &speaker.acquire(&claim, true, mode));
            self.run(nowhere, &call, lab);
        }
    }

    /// Another server has taken over, or the same came back.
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

fn wire_troubles(fault: Fault, conn: Conn, wire: &Wire, events: &mut Vec<Event>) {
    let message = matches!(wire.replies.front(), Some(Inbound::Push(_)));
    let idle = wire.requests.is_empty() && wire.replies.is_empty();
    match fault {
        Fault::Slow => {
            if !wire.requests.is_empty() && !wire.slow_there {
                events.push(Event::Wire(fault, conn, Way::There));
            }
            if !wire.replies.is_empty() && !wire.slow_back {
                events.push(Event::Wire(fault, conn, Way::Back));
            }
        }
        Fault::Drop | Fault::Twice if message => events.push(Event::Wire(fault, conn, Way::Back)),
        Fault::Cut | Fault::Reset
            if (!idle || wire.hears) && (fault == Fault::Reset || wire.open_there) =>
        {
            events.push(Event::Wire(fault, conn, Way::Both));
        }
        _ => {}
    }
}
