//! The client without I/O, as it ships. What goes over its connections are bytes; this module is its host, and has no
//! part in what is decided.

mod bytes;
mod fixed;
mod player;

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use fencelock::ErrorKind;
use fencelock::model::{Mode, Moment, Patience, Token};
use fencelock::portable::{Client, Event, LockSettings};

pub(crate) use self::bytes::marked;
use self::bytes::{commands, encode, push};
use self::fixed::{CHOSEN, Kept};
use crate::event::Who;
use crate::fingerprint::fingerprint;
use crate::lab::{Lab, Seen};
use crate::setting::{LINGER, Party, Setting};
use crate::tokens::LOCK;
use crate::user::Held;
use crate::wire::{Command, Conn, Inbound, Wire, name};
use crate::world::World;

/// One client, and those who use it.
#[derive(Clone, Debug)]
pub(crate) struct Whole {
    client: Client,
    alive: bool,
    stalled: bool,
    callers: Vec<Caller>,
    /// The number of the last call.
    calls: u32,
    /// Its fingerprint, which is kept because most steps change another client or none.
    number: OnceLock<u64>,
}

impl Hash for Whole {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { client, alive, stalled, callers, calls, number } = self;
        number.get_or_init(|| fingerprint(&(client, alive, stalled, callers, calls))).hash(state);
    }
}

#[derive(Clone, Debug, Hash)]
struct Caller {
    doing: Doing,
    rounds: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Doing {
    Idle,
    Wants {
        call: u32,
        /// Whether it waits without a time limit.
        waits: bool,
    },
    /// It has not run since its grant.
    Granted {
        lease: u32,
        waits: bool,
    },
    /// A lock with a fixed expiry.
    Keeps(Kept),
    /// It changes or releases that lock by its token.
    Acts {
        call: u32,
        kept: Kept,
        since: Moment,
        releases: bool,
    },
    Holds {
        lease: u32,
    },
    /// A part of the client's own lease.
    Shares {
        lease: u32,
    },
    Leaves {
        call: u32,
        lease: u32,
        /// Until when the lease is valid that it gives back; `None` if that was lost before.
        held: Option<(Token, Moment)>,
    },
}

impl Whole {
    /// Forgets its fingerprint.
    pub(crate) fn changing(&mut self) -> &mut Self {
        self.number.take();
        self
    }

    fn next_call(&mut self) -> u32 {
        self.calls += 1;
        self.calls
    }

    /// Of whoever has made this call.
    fn caller_of(&mut self, call: u32) -> Option<&mut Caller> {
        self.callers.iter_mut().find(|caller| match caller.doing {
            Doing::Wants { call: of, .. }
            | Doing::Leaves { call: of, .. }
            | Doing::Acts { call: of, .. } => of == call,
            _ => false,
        })
    }
}

fn settings(setting: &Setting, who: Who) -> LockSettings {
    let party = &setting.parties[who.client];
    let wants = party.wants[usize::from(who.caller) % party.wants.len()];
    LockSettings {
        ttl: Some(std::time::Duration::from_millis(setting.ttl_ms_of(who.client))),
        renew: Some(party.renew),
        shared: wants == Mode::Shared,
        slots: if let Mode::Slots(count) = wants { Some(count.into()) } else { None },
        linger: party.lingers.then_some(LINGER),
        confirm_release: Some(party.confirms),
        expiry: party.expiry,
        token: party.chooses.then(|| CHOSEN.as_bytes().into()),
        ..LockSettings::default()
    }
}

impl World {
    fn acquire(&mut self, who: Who, patience: Patience) {
        let (now, settings) = (self.now, settings(&self.setting, who));
        let whole = self.client(who.client);
        let call = whole.next_call();
        let caller = &mut whole.callers[usize::from(who.caller)];
        caller.rounds -= 1;
        caller.doing = Doing::Wants { call, waits: patience == Patience::Forever };
        let Ok(lock) = whole.client.lock(LOCK, &settings) else { return };
        let lock = Arc::new(lock);
        match patience {
            Patience::Once(_) => whole.client.try_acquire(call, &lock, None, now),
            Patience::For(time) => whole.client.acquire(call, &lock, Some(time), now),
            Patience::Forever => whole.client.acquire(call, &lock, None, now),
        }
    }

    /// The client gets what comes next on a connection.
    fn hear(&mut self, conn: Conn) {
        let (c, now) = (conn.client(), self.now);
        let Some(wire) = self.wire(conn) else { return };
        wire.slow_back = false;
        let next = wire.replies.pop_front();
        let (number, resp2) = (conn.0 % 1000, self.setting.resp2);
        let client = &mut self.client(c).client;
        match next {
            Some(Inbound::Accepted) => client.connected(number, now),
            Some(Inbound::Plain(bytes)) => client.received(number, &bytes, now),
            Some(Inbound::Reply(reply)) => client.received(number, &encode(&reply), now),
            Some(Inbound::Push(payload)) => {
                let message = push([b"message", b"fl:c", &payload], resp2);
                client.received(number, &message, now);
            }
            Some(Inbound::End) => self.hear_end(conn),
            None => {}
        }
    }

    /// The client hears that a connection broke.
    fn hear_end(&mut self, conn: Conn) {
        let now = self.now;
        let Some(wire) = self.wire(conn) else { return };
        wire.open_here = false;
        wire.closed = now;
        wire.replies.clear();
        self.client(conn.client()).client.broken(conn.0 % 1000, 0, "the connection broke", now);
        self.forget_gone();
    }

    /// Does what the client says, until it says nothing.
    fn settle(&mut self, c: usize, lab: &mut Lab) {
        while self.clients[c].alive && (self.tell(c, lab) | self.write(c) | self.introduce(c)) {}
        self.forget_gone();
    }

    /// What the client has to tell.
    fn tell(&mut self, c: usize, lab: &mut Lab) -> bool {
        let Some(event) = self.client(c).client.next_event() else { return false };
        match event {
            Event::Connect { connection, .. } => {
                let is_own = self.clients[c].client.is_own_line(connection);
                let mut wire = Wire::new(!is_own || self.setting.own_listeners);
                wire.requests.push_back(Command::Accept);
                self.wires.insert(Conn::new(c, connection), Arc::new(wire));
            }
            Event::Close(connection) => self.close(Conn::new(c, connection)),
            Event::Acquired { call, lease, fence, .. } => self.acquired(c, call, lease, fence, lab),
            Event::Busy { call } => {
                lab.saw(Seen::Busy);
                self.check_busy(lab);
                self.ended(c, call);
            }
            Event::Done { call, found, valid } => {
                if !self.end_action(c, call, Some((found, valid)), lab) {
                    self.ended(c, call);
                }
            }
            Event::Failed { call, .. } if self.end_action(c, call, None, lab) => {}
            Event::Failed { call, error } => {
                lab.note(|| format!("    {} hears: {error}", name(c)));
                if error.kind() == ErrorKind::AcquireTimeout {
                    lab.saw(Seen::Timeout);
                }
                let now = self.now;
                let whole = self.client(c);
                let doing = whole.caller_of(call).map(|caller| caller.doing);
                if let Some(Doing::Leaves { lease, held, .. }) = doing {
                    whole.client.discard(lease, now);
                    if let Some((token, until)) = held.filter(|_| error.loss().is_some()) {
                        self.check_told(&token, until, lab);
                    }
                }
                self.ended(c, call);
            }
            Event::Lost { .. } => lab.saw(Seen::Expiry),
            Event::Told { .. } => {}
        }
        true
    }

    fn ended(&mut self, c: usize, call: u32) {
        if let Some(caller) = self.client(c).caller_of(call) {
            caller.doing = Doing::Idle;
        }
    }

    fn acquired(&mut self, c: usize, call: u32, lease: u32, fence: u64, lab: &mut Lab) {
        let (now, Party { lingers, runs_late, .. }) = (self.now, self.setting.parties[c]);
        let whole = self.client(c);
        let Some(seen) = whole.client.lease(lease) else { return };
        if !runs_late {
            // It keeps even a lease that has ended, so that the rules also see what becomes of those.
            whole.client.accept(lease, now);
        }
        if let Some(caller) = whole.caller_of(call) {
            caller.doing = match caller.doing {
                Doing::Wants { waits, .. } if runs_late => Doing::Granted { lease, waits },
                _ if lingers => Doing::Shares { lease },
                _ => Doing::Holds { lease },
            };
        }
        lab.saw(if lab.is_message { Seen::GrantByMessage } else { Seen::GrantByReply });
        self.note_lease(&seen.token, fence, seen.until, lab);
        if lingers {
            self.check_turn(lab);
        }
    }

    /// What the client writes.
    fn write(&mut self, c: usize) -> bool {
        let client = &mut self.client(c).client;
        let written: Vec<(u32, Vec<u8>)> =
            client.to_write().map(|(number, bytes)| (number, bytes.to_vec())).collect();
        for (number, bytes) in &written {
            self.client(c).client.written(*number, bytes.len());
            if let Some(wire) = self.wire(Conn::new(c, *number)).filter(|wire| wire.open_there) {
                wire.requests.extend(commands(bytes));
            }
        }
        !written.is_empty()
    }

    /// What client and server say to get acquainted takes no time: a connection is of use once it is accepted.
    fn introduce(&mut self, c: usize) -> bool {
        let is_next = |wire: &Wire| {
            let quick = wire.open_here && wire.replies.is_empty() && !wire.slow_there;
            quick && matches!(wire.requests.front(), Some(Command::Plain(_)))
        };
        let next = self.wires_of(c).find(|(_, wire)| is_next(wire)).map(|(conn, _)| conn);
        let Some(conn) = next else { return false };
        if let Some(Command::Plain(words)) =
            self.wire(conn).and_then(|wire| wire.requests.pop_front())
        {
            let reply = self.plain(conn, &words);
            self.reply(conn, Inbound::Plain(reply));
            self.hear(conn);
        }
        true
    }

    /// The leases that a client believes to have, or has not noticed to be over.
    pub(crate) fn held(&self, c: usize) -> Vec<Held> {
        let held = self.clients[c].client.held_leases();
        held.map(|lease| Held { token: lease.token, until: lease.until, slot: lease.slot })
            .collect()
    }
}
