//! The client as its world sees it.

use fencelock::model::{Moment, Patience, Token};
use fencelock::portable::Client;

use super::{Caller, Doing, Whole};
use crate::clients::Clients;
use crate::event::Who;
use crate::lab::{Lab, Rule, Seen};
use crate::rules::HEARTBEAT;
use crate::server::START;
use crate::setting::{Fault, Setting};
use crate::user::{Stand, User};
use crate::wire::{Conn, Inbound, name};
use crate::world::World;

impl Whole {
    /// A client, before the story begins.
    pub(crate) fn new(setting: &Setting, c: usize) -> Self {
        let url = if setting.resp2 { "redis://server?protocol=2" } else { "redis://server" };
        let tokens = c as u64 * 1000;
        let Ok(mut client) = Client::counted(url, &name(c).to_string(), tokens, START) else {
            unreachable!("the URL is right")
        };
        let callers = setting.parties[c].callers;
        if setting.clients == Clients::Native {
            client.give_lines(callers.into(), setting.own_listeners);
        }
        let caller = Caller { doing: Doing::Idle, rounds: setting.rounds };
        Self {
            client,
            alive: true,
            stalled: false,
            callers: vec![caller; usize::from(callers)],
            calls: 0,
            number: std::sync::OnceLock::new(),
        }
    }

    /// Its process has not died.
    pub(crate) fn is_alive(&self) -> bool {
        self.alive
    }

    /// Its timers are late: the process was stopped, or gets no CPU.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalled
    }

    pub(crate) fn set_running(&mut self, alive: bool, stalled: bool) {
        (self.alive, self.stalled) = (alive, stalled);
    }

    pub(crate) fn users(&self) -> Vec<User> {
        let user = |caller: &Caller| User {
            stand: match caller.doing {
                Doing::Idle => Stand::Idle,
                Doing::Wants { .. } => Stand::Wants,
                Doing::Granted { .. } => Stand::Granted,
                Doing::Holds { .. } => Stand::Holds,
                Doing::Keeps(_) => Stand::Keeps,
                Doing::Shares { .. } => Stand::Shares,
                Doing::Leaves { .. } | Doing::Acts { .. } => Stand::Leaves,
            },
            rounds: caller.rounds,
        };
        self.callers.iter().map(user).collect()
    }

    /// Whether anybody there wants or has the lock.
    pub(crate) fn is_busy(&self) -> bool {
        self.callers.iter().any(|caller| caller.doing != Doing::Idle)
    }

    /// Nobody here will do anything more by itself.
    pub(crate) fn is_quiet(&self) -> bool {
        !self.is_busy() && self.client.is_at_rest()
    }

    /// Whether it remembers any lease.
    pub(crate) fn has_leases(&self) -> bool {
        !self.client.is_at_rest()
    }

    /// Whether somebody here will use this token, or withdraw it.
    pub(crate) fn knows(&self, token: &Token) -> bool {
        self.client.knows(token)
    }
}

impl World {
    /// A client connects, and hears messages, before the story begins.
    pub(crate) fn join(&mut self, c: usize, lab: &mut Lab) {
        let now = self.now;
        self.client(c).client.connect(0, now);
        self.settle(c, lab);
        let next = |world: &Self| {
            let mut wires = world.wires_of(c);
            wires.find(|(_, wire)| !wire.requests.is_empty()).map(|(conn, _)| conn)
        };
        while let Some(conn) = next(self) {
            self.execute(conn, lab);
            self.hear(conn);
            self.settle(c, lab);
        }
    }

    /// Whether a client has an open connection.
    pub(crate) fn is_connected(&self, c: usize) -> bool {
        self.clients[c].client.is_connected()
    }

    /// Whether a client waits for an answer, or for a connection.
    pub(crate) fn is_asking(&self, c: usize) -> bool {
        self.clients[c].alive && self.clients[c].client.is_asking()
    }

    /// When something is due at a client next.
    pub(crate) fn due(&self, c: usize) -> Moment {
        self.clients[c].client.wake_at()
    }

    /// A client's timers.
    pub(crate) fn fire(&mut self, c: usize, lab: &mut Lab) {
        let now = self.now;
        if self.clients[c].client.wake_at() <= now {
            self.client(c).client.wake(now);
            self.settle(c, lab);
        }
    }

    /// A caller begins to acquire.
    pub(crate) fn begin(&mut self, who: Who, patience: Patience, lab: &mut Lab) {
        self.acquire(who, patience);
        self.settle(who.client, lab);
    }

    /// A holder gives the lock back.
    pub(crate) fn release(&mut self, who: Who, lab: &mut Lab) {
        if self.release_by_token(who) {
            return self.settle(who.client, lab);
        }
        let (now, confirms) = (self.now, self.setting.parties[who.client].confirms);
        let whole = self.client(who.client);
        let caller = usize::from(who.caller);
        let (Doing::Holds { lease } | Doing::Shares { lease }) = whole.callers[caller].doing else {
            return;
        };
        if !confirms && whole.client.leave(lease, now) {
            whole.callers[caller].doing = Doing::Idle;
            lab.saw(Seen::Unconfirmed);
            return self.settle(who.client, lab);
        }
        let seen = whole.client.lease(lease).map(|seen| (seen.token, seen.until));
        let held = seen.filter(|_| whole.client.clone().is_held(lease, now));
        let call = whole.next_call();
        whole.callers[caller].doing = Doing::Leaves { call, lease, held };
        whole.client.release(lease, call, None, now);
        self.settle(who.client, lab);
    }

    /// A caller does what it need not do.
    pub(crate) fn stray(&mut self, fault: Fault, who: Who, lab: &mut Lab) {
        let now = self.now;
        let whole = self.client(who.client);
        let call = whole.next_call();
        let doing = &mut whole.callers[usize::from(who.caller)].doing;
        match (fault, *doing) {
            (Fault::GiveUp, Doing::Wants { call, .. }) => {
                *doing = Doing::Idle;
                whole.client.give_up(call, now);
            }
            (Fault::Discard, Doing::Holds { lease }) => {
                *doing = Doing::Idle;
                whole.client.release(lease, call, None, now);
                whole.client.discard(lease, now);
            }
            (Fault::Abandon, Doing::Holds { lease }) => {
                *doing = Doing::Idle;
                let token = whole.client.lease(lease).map(|lease| lease.token);
                whole.client.discard(lease, now);
                if let Some(token) = token {
                    self.ledger.excuse(token);
                }
            }
            (Fault::Renew, Doing::Holds { lease }) => whole.client.renew(lease, call, now),
            (_, Doing::Keeps(_)) => self.change_expiry(fault, who),
            _ => {}
        }
        self.settle(who.client, lab);
    }

    /// A client gets what comes next on a connection.
    pub(crate) fn receive(&mut self, conn: Conn, lab: &mut Lab) {
        let next = self.wires.get(&conn).and_then(|wire| wire.replies.front());
        lab.is_message = matches!(next, Some(Inbound::Push(_)));
        self.hear(conn);
        self.settle(conn.client(), lab);
    }

    /// A client hears that a connection broke.
    pub(crate) fn broke(&mut self, conn: Conn, lab: &mut Lab) {
        let whole = &self.clients[conn.client()];
        if self.setting.own_listeners && whole.is_busy() && whole.client.is_own_line(conn.0 % 1000)
        {
            lab.saw(Seen::ListenerLost);
        }
        self.hear_end(conn);
        self.settle(conn.client(), lab);
    }

    /// Everybody who waits will hear, or look.
    pub(crate) fn check_waiters(&self, c: usize, lab: &mut Lab) {
        let whole = &self.clients[c];
        let waits = whole.callers.iter().any(|one| matches!(one.doing, Doing::Wants { .. }));
        let looks = whole.client.looks_in_time(self.now);
        if waits && !(looks && whole.client.wake_at() <= self.now + HEARTBEAT) {
            lab.broken(Rule::Rescue, format!("nothing will wake the waiters of {}", name(c)));
        }
    }
}
