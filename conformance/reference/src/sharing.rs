//! A property test for shared locks and semaphores. After each random step, it checks the clients'
//! view: which leases coexist, their fences, and that no waiter is overtaken or forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use fencelock::model::Mode;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::compare::START_US;
use crate::locks::{
    AcquireParams, Client, LockBackend, Notification, Op, Response, Token, TokenStatus,
};

const CLIENTS: u8 = 3;
/// The heartbeat window in ms, which is longer than any gap between two polls.
const WINDOW: i64 = 30_000;
/// The first token of the range whose modes cycle; see [`Token::mode`].
const FIRST_TOKEN: u8 = 12;

/// One step of a sequence. Indices are taken modulo the number of holders or waiters.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// A new acquire: one of four modes, the TTL in ms, and whether it waits.
    Acquire(u8, i64, bool),
    /// A holder releases its lease.
    Release(usize),
    /// A holder renews its lease.
    Extend(usize),
    /// A holder dies, so its lease will expire.
    Die(usize),
    /// A waiter gives up.
    GiveUp(usize),
    /// This many ms pass.
    Wait(i64),
    /// The messages of the next step are lost.
    DropMessages,
    /// A client polls for the status of its waiters.
    Poll(u8),
}

/// Generates random sequences of steps.
pub fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        10 => (0_u8..4, select(vec![500, 2000, 10_000]), prop::bool::weighted(0.9))
            .prop_map(|(kind, ttl, wait)| Step::Acquire(kind, ttl, wait)),
        7 => any::<usize>().prop_map(Step::Release),
        3 => any::<usize>().prop_map(Step::Extend),
        1 => any::<usize>().prop_map(Step::Die),
        2 => any::<usize>().prop_map(Step::GiveUp),
        3 => (0_i64..3000).prop_map(Step::Wait),
        1 => Just(Step::DropMessages),
        2 => (0..CLIENTS).prop_map(Step::Poll),
    ];
    vec(step, 1..80)
}

/// A client's view of one of its leases.
#[derive(Clone, Copy, Debug)]
struct Lease {
    fence: i64,
    slot: u16,
    /// The last µs at which the lease is certainly held.
    until: i64,
    is_dead: bool,
}

struct SharingCheck<'a, L> {
    locks: &'a mut L,
    now_us: i64,
    next: u8,
    ttls: BTreeMap<Token, i64>,
    held: BTreeMap<Token, Lease>,
    /// The leases that expired during the last wait.
    just_expired: Vec<Lease>,
    /// The waiters, in the order of their arrival.
    waiting: Vec<Token>,
    /// The waiters whose grant notification was lost.
    missed: BTreeSet<Token>,
    last_fence: i64,
    drops_messages: bool,
    /// Whether the clients' view is exact: no message was lost, and no lease has expired.
    is_view_exact: bool,
    has_missed: bool,
    trace: String,
}

fn client_of(token: Token) -> Client {
    Client(token.0 / 4 % CLIENTS)
}

fn may_share(one: Token, other: Token) -> bool {
    matches!(
        (one.mode(), other.mode()),
        (Mode::Shared, Mode::Shared) | (Mode::Slots(_), Mode::Slots(_))
    )
}

/// Runs the steps on an empty backend, and checks the invariants after each.
///
/// # Errors
/// Describes the violation, with a trace of all steps up to it.
pub fn check_sharing_steps(locks: &mut impl LockBackend, steps: &[Step]) -> Result<(), String> {
    locks.set_clock(START_US);
    let mut check = SharingCheck {
        locks,
        now_us: START_US,
        next: FIRST_TOKEN,
        ttls: BTreeMap::new(),
        held: BTreeMap::new(),
        just_expired: Vec::new(),
        waiting: Vec::new(),
        missed: BTreeSet::new(),
        last_fence: 0,
        drops_messages: false,
        is_view_exact: true,
        has_missed: false,
        trace: String::new(),
    };
    let listeners = if check.locks.features().listeners { CLIENTS } else { 0 };
    for client in 0..listeners {
        check.locks.step(&Op::Listen(Client(client), true));
    }
    let done = steps.iter().try_for_each(|step| check.apply(*step)).and_then(|()| check.drain());
    done.map_err(|what| format!("{}{what}", check.trace))
}

impl<L: LockBackend> SharingCheck<'_, L> {
    fn apply(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Acquire(kind, ttl, wait) => self.acquire(kind, ttl, wait),
            Step::Release(which) => match self.pick_holder(which) {
                Some(token) => {
                    self.held.remove(&token);
                    self.step(&Op::Release(token)).map(drop)
                }
                None => Ok(()),
            },
            Step::Extend(which) => self.extend(which),
            Step::Die(which) => {
                let found = self.pick_holder(which).and_then(|token| self.held.get_mut(&token));
                if let Some(lease) = found {
                    lease.is_dead = true;
                }
                Ok(())
            }
            Step::GiveUp(which) => {
                if self.waiting.is_empty() {
                    return Ok(());
                }
                let token = self.waiting.remove(which % self.waiting.len());
                self.step(&Op::Cancel(token)).map(drop)
            }
            Step::Wait(ms) => {
                self.wait(ms);
                self.poll_all()?;
                // The store counts whole ms.
                let is_over = |lease: &Lease| lease.until + 1000 < self.now_us;
                match self.waiting.first() {
                    Some(head)
                        if !self.has_missed
                            && self.may_enter(*head)
                            && !self.just_expired.iter().any(|lease| !is_over(lease)) =>
                    {
                        Err(format!("the time of others is over, and {head:?} was not let in"))
                    }
                    _ => Ok(()),
                }
            }
            Step::DropMessages => {
                self.drops_messages = true;
                Ok(())
            }
            Step::Poll(client) => self.poll(Client(client)),
        }
    }

    /// Picks a live holder.
    fn pick_holder(&self, which: usize) -> Option<Token> {
        let living: Vec<_> =
            self.held.iter().filter(|(_, lease)| !lease.is_dead).map(|(&token, _)| token).collect();
        (!living.is_empty()).then(|| living[which % living.len()])
    }

    fn acquire(&mut self, kind: u8, ttl: i64, wait: bool) -> Result<(), String> {
        if self.next > u8::MAX - 8 {
            return Ok(());
        }
        let token = Token(self.next / 4 * 4 + kind);
        self.next += 4;
        self.ttls.insert(token, ttl);
        let client = client_of(token);
        let waited = self.waiting.clone();
        let params = AcquireParams {
            token,
            client,
            ttl,
            wait,
            window: WINDOW,
            ticket: 0,
            is_notified: true,
            label: "",
        };
        match self.step(&Op::Acquire(params))? {
            Response::Held(_) => {
                // Earlier waiters may have been granted the lock in the same step.
                let waits =
                    |other: &&Token| self.waiting.contains(other) && !self.missed.contains(other);
                if let Some(passed) = waited.iter().find(waits) {
                    return Err(format!("{token:?} came later than {passed:?}, and was let in"));
                }
                Ok(())
            }
            Response::Queued { .. } => {
                self.waiting.push(token);
                Ok(())
            }
            Response::Busy(_) | Response::OtherKind => Ok(()),
            other => Err(format!("acquire answered {other:?}")),
        }
    }

    fn extend(&mut self, which: usize) -> Result<(), String> {
        let Some(token) = self.pick_holder(which) else { return Ok(()) };
        let ttl = self.ttls[&token];
        if self.step(&Op::Extend(token, ttl))? != Response::Extended(true) {
            return Err(format!("{token:?} has lost its lease"));
        }
        if let Some(lease) = self.held.get_mut(&token) {
            lease.until = lease.until.max(self.now_us + ttl * 1000);
        }
        Ok(())
    }

    fn wait(&mut self, ms: i64) {
        self.now_us += ms * 1000;
        self.locks.set_clock(self.now_us);
        let now = self.now_us;
        self.just_expired = self.held.values().filter(|lease| lease.until < now).copied().collect();
        self.held.retain(|_, lease| lease.until >= now);
        self.is_view_exact &= self.just_expired.is_empty();
        let _ = writeln!(self.trace, "it is {} ms", (now - START_US) / 1000);
    }

    fn poll(&mut self, client: Client) -> Result<(), String> {
        let own = |token: &&Token| client_of(**token) == client;
        let polled: Vec<_> =
            self.waiting.iter().filter(own).map(|&token| (token, self.ttls[&token])).collect();
        if polled.is_empty() {
            return Ok(());
        }
        let Response::Polled(_, states) = self.step(&Op::Poll(client, WINDOW, polled.clone()))?
        else {
            return Err("poll answered something else".to_owned());
        };
        for ((token, _), state) in polled.into_iter().zip(states) {
            match state {
                TokenStatus::Held(_) | TokenStatus::Queued(_) => {}
                // The token was granted the lock, and its lease expired before its client knew.
                TokenStatus::Gone => self.waiting.retain(|other| *other != token),
            }
        }
        Ok(())
    }

    fn step(&mut self, op: &Op) -> Result<Response, String> {
        let (response, notifications) = self.locks.step(op);
        let _ = writeln!(self.trace, "{op:?}\n    -> {response:?} {notifications:?}");
        let mut granted = match (op, &response) {
            (Op::Acquire(params), Response::Held(fence)) => vec![(*fence, params.token)],
            (Op::Poll(_, _, polled), Response::Polled(_, states)) => polled
                .iter()
                .zip(states)
                .filter_map(|((token, _), state)| match state {
                    TokenStatus::Held(fence) => Some((*fence, *token)),
                    _ => None,
                })
                .collect(),
            _ => Vec::new(),
        };
        if std::mem::take(&mut self.drops_messages) {
            self.is_view_exact = false;
            self.has_missed = true;
            self.missed.extend(notifications.iter().map(|notification| notification.token));
        } else {
            granted.extend(
                notifications.iter().map(|Notification { token, fence, .. }| (*fence, *token)),
            );
        }
        // Fences give the order of the grants.
        granted.sort_unstable();
        for (fence, token) in granted {
            self.record_grant(token, fence)?;
        }
        if let Some(head) = self.waiting.first().filter(|_| self.is_view_exact)
            && self.may_enter(*head)
        {
            return Err(format!("{head:?} may hold it now, and was not let in"));
        }
        Ok(response)
    }

    fn may_enter(&self, token: Token) -> bool {
        let has_room = match token.mode() {
            Mode::Slots(count) => self.held.len() < usize::from(count),
            _ => true,
        };
        has_room && self.held.keys().all(|other| may_share(*other, token))
    }

    /// Checks and records that a client has learned of a grant.
    fn record_grant(&mut self, token: Token, fence: i64) -> Result<(), String> {
        let slot = self.locks.slot(token);
        let until = self.now_us + self.ttls[&token] * 1000;
        self.waiting.retain(|other| *other != token);
        if let Some(known) = self.held.get(&token) {
            let is_same = known.fence == fence && known.slot == slot;
            return if is_same { Ok(()) } else { Err(format!("{token:?} was granted twice")) };
        }
        let others: Vec<_> =
            self.held.iter().filter(|(_, lease)| lease.until > self.now_us).collect();
        if let Some((other, _)) = others.iter().find(|(other, _)| !may_share(**other, token)) {
            return Err(format!("{other:?} holds, and {token:?}, too"));
        }
        if let Mode::Slots(count) = token.mode() {
            // A later grant may have been reported first, so count only earlier fences.
            let before = others.iter().filter(|(_, lease)| lease.fence < fence).count();
            if before >= usize::from(count) || slot >= count {
                return Err(format!("{token:?} is one too many, with slot {slot}"));
            }
            if let Some((other, _)) = others.iter().find(|(_, lease)| lease.slot == slot) {
                return Err(format!("{other:?} and {token:?} both have slot {slot}"));
            }
        }
        // Shared holders may learn of their grants out of order, but an exclusive one may not.
        let highest = others.iter().map(|(_, lease)| lease.fence).max().unwrap_or(0);
        if token.mode() == Mode::Exclusive && fence <= self.last_fence.max(highest) {
            return Err(format!(
                "{token:?} writes with the fence {fence} after {}",
                self.last_fence
            ));
        }
        if self.held.values().any(|lease| lease.fence == fence) {
            return Err(format!("the fence {fence} was given twice"));
        }
        self.last_fence = self.last_fence.max(fence);
        self.held.insert(token, Lease { fence, slot, until, is_dead: false });
        Ok(())
    }

    fn poll_all(&mut self) -> Result<(), String> {
        (0..CLIENTS).try_for_each(|client| self.poll(Client(client)))
    }

    /// Releases leases until every waiter has been served, and checks that nothing is left.
    fn drain(&mut self) -> Result<(), String> {
        let _ = writeln!(self.trace, "everybody gives back what they have");
        while !self.waiting.is_empty() {
            while let Some(token) = self.pick_holder(0) {
                self.held.remove(&token);
                self.step(&Op::Release(token))?;
            }
            // Waiters whose notification was lost find their grants.
            self.poll_all()?;
            if self.pick_holder(0).is_some() || self.waiting.is_empty() {
                continue;
            }
            // All holders are dead. The next waiter must get the lock once their leases expire.
            let last = self.held.values().map(|lease| lease.until).max().unwrap_or(self.now_us);
            self.wait((last - self.now_us) / 1000 + 2);
            self.poll_all()?;
            if self.pick_holder(0).is_none() && !self.waiting.is_empty() {
                return Err(format!("nobody holds it, and {:?} wait", self.waiting));
            }
        }
        while let Some(token) = self.pick_holder(0) {
            self.held.remove(&token);
            self.step(&Op::Release(token))?;
        }
        self.wait(10_001);
        match self.step(&Op::Inspect)? {
            Response::Inspected { holder_state, waiters: 0, .. }
                if holder_state.remaining == -2 =>
            {
                Ok(())
            }
            other => Err(format!("something is left: {other:?}")),
        }
    }
}
