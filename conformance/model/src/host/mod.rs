//! Hosts the shipped portable client: moves the bytes of its connections, and handles its events.
//! This module makes no lock decisions.

mod fixed;
mod operations;
mod resp;

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use fencelock::ErrorKind;
use fencelock::model::{Mode, Moment, Token, WaitLimit};
use fencelock::portable::{Client, Event, LockSettings};

use self::fixed::{CHOSEN, FixedLock};
pub(crate) use self::resp::marked;
use self::resp::{commands, encode, push};
use crate::context::{RunContext, Seen};
use crate::event::CallerId;
use crate::fingerprint::fingerprint;
use crate::sets::COMPANIONS;
use crate::setting::{ClientConfig, LINGER, Setting};
use crate::tokens::LOCK;
use crate::user::Held;
use crate::wire::{Command, Conn, Inbound, Wire, name};
use crate::world::World;

/// One client and its callers.
#[derive(Clone, Debug)]
pub(crate) struct ClientHost {
    client: Client,
    alive: bool,
    stalled: bool,
    callers: Vec<Caller>,
    /// The number of the last call.
    calls: u32,
    /// The cached fingerprint, as most steps change another client or none.
    number: OnceLock<u64>,
}

impl Hash for ClientHost {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { client, alive, stalled, callers, calls, number } = self;
        number.get_or_init(|| fingerprint(&(client, alive, stalled, callers, calls))).hash(state);
    }
}

#[derive(Clone, Debug, Hash)]
struct Caller {
    state: CallerState,
    rounds: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CallerState {
    Idle,
    Wants {
        call: u32,
        /// Whether the caller waits without a time limit.
        waits: bool,
    },
    /// The caller has not run since its grant.
    Granted {
        lease: u32,
        waits: bool,
    },
    /// The caller holds a lock with a fixed expiry.
    Keeps(FixedLock),
    /// The caller is changing or releasing such a lock by its token.
    Acts {
        call: u32,
        kept: FixedLock,
        since: Moment,
        releases: bool,
    },
    Holds {
        lease: u32,
    },
    /// The caller holds the lock under its client's lingering lease.
    Shares {
        lease: u32,
    },
    Leaves {
        call: u32,
        lease: u32,
        /// The token and deadline of the lease being released; `None` if it was already lost.
        held: Option<(Token, Moment)>,
    },
}

impl ClientHost {
    /// Clears the cached fingerprint, before a change.
    pub(crate) fn invalidate_fingerprint(&mut self) -> &mut Self {
        self.number.take();
        self
    }

    fn next_call(&mut self) -> u32 {
        self.calls += 1;
        self.calls
    }

    /// Takes the leases that were acquired together with this one.
    fn take_companions(&mut self, lease: u32) -> Vec<u32> {
        std::iter::from_fn(|| self.client.next(lease)).collect()
    }

    /// Releases a lease, as one set with its companions if it has any.
    fn release_with_companions(&mut self, lease: u32, call: u32, now: Moment) {
        let companions = self.take_companions(lease);
        if companions.is_empty() {
            return self.client.release(lease, call, None, now);
        }
        let set = self.client.form_set(companions.iter().copied().chain([lease]), now);
        self.client.release_set(set, call, fencelock::SetEnd::Release, None, now);
        self.client.forget_set(set);
        for companion in companions {
            self.client.discard(companion, now);
        }
    }

    /// The caller that made this call.
    fn caller_of(&mut self, call: u32) -> Option<&mut Caller> {
        self.callers.iter_mut().find(|caller| match caller.state {
            CallerState::Wants { call: of, .. }
            | CallerState::Leaves { call: of, .. }
            | CallerState::Acts { call: of, .. } => of == call,
            _ => false,
        })
    }
}

fn settings(setting: &Setting, who: CallerId) -> LockSettings {
    let config = &setting.configs[who.client];
    let wants = config.wants[usize::from(who.caller) % config.wants.len()];
    LockSettings {
        ttl: Some(std::time::Duration::from_millis(setting.ttl_ms_of(who.client))),
        renew: Some(config.renew),
        shared: wants == Mode::Shared,
        slots: if let Mode::Slots(count) = wants { Some(count.into()) } else { None },
        linger: config.lingers.then_some(LINGER),
        confirm_release: Some(config.confirms),
        expiry: config.expiry,
        token: config.chooses.then(|| CHOSEN.as_bytes().into()),
        ..LockSettings::default()
    }
}

impl World {
    fn acquire(&mut self, who: CallerId, wait_limit: WaitLimit) {
        let (now, settings) = (self.now, settings(&self.setting, who));
        let takes_sets = self.setting.configs[who.client].takes_sets;
        let host = self.client(who.client);
        let call = host.next_call();
        let caller = &mut host.callers[usize::from(who.caller)];
        caller.rounds -= 1;
        caller.state = CallerState::Wants { call, waits: wait_limit == WaitLimit::Forever };
        let Ok(lock) = host.client.lock(LOCK, &settings) else { return };
        let mut lock = Arc::new(lock);
        if takes_sets {
            let others = COMPANIONS.iter().flat_map(|name| host.client.lock(name, &settings));
            let Ok(set) = host.client.several(&lock, others.map(Arc::new).collect()) else {
                unreachable!("the locks have the same options")
            };
            lock = Arc::new(set);
        }
        match wait_limit {
            WaitLimit::Once(_) => host.client.try_acquire(call, &lock, None, now),
            WaitLimit::For(time) => host.client.acquire(call, &lock, Some(time), now),
            WaitLimit::Forever => host.client.acquire(call, &lock, None, now),
        }
    }

    /// Delivers the next item on a connection to its client.
    fn deliver_next(&mut self, conn: Conn) {
        let (c, now) = (conn.client(), self.now);
        let Some(wire) = self.wire(conn) else { return };
        wire.slow_replies = false;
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
            Some(Inbound::End) => self.deliver_close(conn),
            None => {}
        }
    }

    /// Notifies the client that a connection broke.
    fn deliver_close(&mut self, conn: Conn) {
        let now = self.now;
        let Some(wire) = self.wire(conn) else { return };
        wire.client_open = false;
        wire.closed = now;
        wire.replies.clear();
        self.client(conn.client()).client.broken(conn.0 % 1000, 0, "the connection broke", now);
        self.forget_gone();
    }

    /// Handles the client's events and output, until it has no more.
    fn settle(&mut self, c: usize, ctx: &mut RunContext) {
        while self.clients[c].alive
            && (self.handle_event(c, ctx) | self.write(c) | self.run_handshake_step(c))
        {}
        self.forget_gone();
    }

    /// Handles the client's next event. Returns false if there is none.
    fn handle_event(&mut self, c: usize, ctx: &mut RunContext) -> bool {
        let Some(event) = self.client(c).client.next_event() else { return false };
        match event {
            Event::Connect { connection, .. } => {
                let is_own = self.clients[c].client.is_lane(connection);
                let mut wire = Wire::new(!is_own || self.setting.own_listeners);
                wire.requests.push_back(Command::Accept);
                self.wires.insert(Conn::new(c, connection), Arc::new(wire));
            }
            Event::CredentialsWanted { .. } => {
                unreachable!("the model has no credentials function")
            }
            Event::StartTls { .. } => unreachable!("Redis starts no TLS on an open connection"),
            Event::Close(connection) | Event::Reset(connection) => {
                self.close(Conn::new(c, connection));
            }
            Event::Acquired { call, lease, fence, .. } => {
                self.handle_acquired(c, call, lease, fence, ctx);
            }
            Event::Busy { call } => {
                ctx.observe(Seen::Busy);
                self.check_busy(ctx);
                self.end_call(c, call);
            }
            Event::Done { call, found, valid } => {
                if !self.end_action(c, call, Some((found, valid)), ctx) {
                    self.end_call(c, call);
                }
            }
            Event::HeldLocks { call, held } => {
                self.end_action(c, call, Some((held.count > 0, held.valid)), ctx);
            }
            Event::Failed { call, .. } if self.end_action(c, call, None, ctx) => {}
            Event::Failed { call, error } => {
                ctx.note(|| format!("    {} hears: {error}", name(c)));
                if error.kind() == ErrorKind::AcquireTimeout {
                    ctx.observe(Seen::Timeout);
                }
                let now = self.now;
                let host = self.client(c);
                let state = host.caller_of(call).map(|caller| caller.state);
                if let Some(CallerState::Leaves { lease, held, .. }) = state {
                    host.client.discard(lease, now);
                    if let Some((token, until)) =
                        held.filter(|_| error.loss().is_some() && error.lock() == Some(LOCK))
                    {
                        self.check_reported_loss(&token, until, ctx);
                    }
                }
                self.end_call(c, call);
            }
            Event::Lost { .. } => ctx.observe(Seen::Expiry),
            Event::Told { .. } | Event::Listed { .. } | Event::MemberLost { .. } => {}
        }
        true
    }

    fn end_call(&mut self, c: usize, call: u32) {
        if let Some(caller) = self.client(c).caller_of(call) {
            caller.state = CallerState::Idle;
        }
    }

    fn handle_acquired(
        &mut self,
        c: usize,
        call: u32,
        lease: u32,
        fence: u64,
        ctx: &mut RunContext,
    ) {
        let (now, ClientConfig { lingers, runs_late, .. }) = (self.now, self.setting.configs[c]);
        let host = self.client(c);
        let Some(seen) = host.client.lease(lease) else { return };
        if !runs_late {
            // Accept even a lease that has ended, so that the rules also cover what happens to those.
            host.client.accept(lease, now);
        }
        if let Some(caller) = host.caller_of(call) {
            caller.state = match caller.state {
                CallerState::Wants { waits, .. } if runs_late => {
                    CallerState::Granted { lease, waits }
                }
                _ if lingers => CallerState::Shares { lease },
                _ => CallerState::Holds { lease },
            };
        }
        ctx.observe(if ctx.is_message { Seen::GrantByMessage } else { Seen::GrantByReply });
        self.note_lease(&seen.token, fence, seen.until, ctx);
        if lingers {
            self.check_sublease(ctx);
        }
    }

    /// Moves the client's output to its connections. Returns false if there is none.
    fn write(&mut self, c: usize) -> bool {
        let client = &mut self.client(c).client;
        let written: Vec<(u32, Vec<u8>)> =
            client.to_write().map(|(number, bytes)| (number, bytes.to_vec())).collect();
        for (number, bytes) in &written {
            self.client(c).client.written(*number, bytes.len());
            if let Some(wire) = self.wire(Conn::new(c, *number)).filter(|wire| wire.server_open) {
                wire.requests.extend(commands(bytes));
            }
        }
        !written.is_empty()
    }

    /// Executes the next handshake command immediately, so that a connection is usable once it is
    /// accepted. Returns false if there is none.
    fn run_handshake_step(&mut self, c: usize) -> bool {
        let is_next = |wire: &Wire| {
            let quick = wire.client_open && wire.replies.is_empty() && !wire.slow_requests;
            quick && matches!(wire.requests.front(), Some(Command::Plain(_)))
        };
        let next = self.wires_of(c).find(|(_, wire)| is_next(wire)).map(|(conn, _)| conn);
        let Some(conn) = next else { return false };
        if let Some(Command::Plain(words)) =
            self.wire(conn).and_then(|wire| wire.requests.pop_front())
        {
            let reply = self.plain(conn, &words);
            self.reply(conn, Inbound::Plain(reply));
            self.deliver_next(conn);
        }
        true
    }

    /// The leases of a client that it has to confirm. An offer is checked by its claim instead.
    pub(crate) fn watched(&self, c: usize) -> impl Iterator<Item = Token> {
        let held = self.clients[c].client.held_leases();
        held.filter(|lease| !lease.is_offer && !self.ledger.companions.contains(&lease.token))
            .map(|lease| lease.token)
    }

    /// The leases that a client considers held, including those whose expiry it has not noticed.
    pub(crate) fn held(&self, c: usize) -> Vec<Held> {
        let held = self.clients[c].client.held_leases();
        held.map(|lease| Held { token: lease.token, until: lease.until, slot: lease.slot })
            .collect()
    }
}
