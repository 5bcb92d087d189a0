//! Locks that linger: the client has one, and hands it on among its own calls, without a request each time, until
//! somebody else wants it. `linger_table.rs` decides, and this module carries out what it says.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::attempts::Caller;
use super::leases::Part;
use super::numbered::{Names, Numbered};
use super::wishes::{ONCE, Stage};
use super::{Answered, Ask, Event, Lock, Machine, Purpose, Servers, earliest, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::remark::Remark;
use crate::decisions::attempt::Patience;
use crate::decisions::linger_table::{Entered, LingerEffect, LingerTable, Wish};
use crate::decisions::waiter::timed_out;

/// Where calls have the lock for less than this, the next one does not sleep until it gets it: to be woken would take as
/// long.
const BRISK: Duration = Duration::from_micros(50);

/// One lock, as the client's calls share it.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Shared {
    name: Arc<str>,
    /// Of the client's lease, and of its calls'.
    ttl: Duration,
    table: LingerTable<u32>,
    /// The client's lease, which those of its calls are parts of.
    outer: Option<u32>,
    /// The lease of the call that has the lock now, or had it last.
    holder: Option<u32>,
    /// The client's lease that is being released: until then the server would call the lock taken.
    being_released: Option<u32>,
    /// Set if the server is to be asked for the lock; true for one attempt.
    to_ask: Option<bool>,
    /// When the table plans next.
    due: Moment,
    /// When a call got it last.
    handed_on: Moment,
    /// Whether that was within [`BRISK`] of the one before it: the next will soon follow, too.
    is_brisk: bool,
}

/// The locks that linger in one client, by numbers.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Lingering {
    all: Numbered<u32, Shared>,
    names: Names,
    last: u32,
    /// When each is due that has something to do.
    due: BTreeSet<(Moment, u64)>,
    /// Those for which the server is to be asked, maybe.
    to_ask: VecDeque<u32>,
    /// Whether the servers let a client hand a lock on.
    is_possible: bool,
    /// Whether the log has said once that calls with different TTLs share no lock.
    told_of_ttl: bool,
}

impl Lingering {
    pub(super) fn new(is_possible: bool) -> Self {
        Self {
            all: Numbered::default(),
            names: Names::default(),
            last: 0,
            due: BTreeSet::new(),
            to_ask: VecDeque::new(),
            is_possible,
            told_of_ttl: false,
        }
    }

    #[cfg(not(target_family = "wasm"))]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the server may have to be asked for one.
    #[cfg(not(target_family = "wasm"))]
    pub(super) fn wants_to_ask(&self) -> bool {
        !self.to_ask.is_empty()
    }

    /// When something is due.
    pub(super) fn next(&self) -> Moment {
        earliest(&self.due)
    }

    /// Has a lock's table plan then, or earlier if it does already.
    fn plan_at(&mut self, number: u32, at: Moment) {
        let Some(lock) = self.all.get_mut(&number) else { return };
        if at < lock.due {
            self.due.remove(&(lock.due, number.into()));
            lock.due = at;
            self.due.insert((at, number.into()));
        }
    }

    /// One whose table is to plan now.
    fn next_due(&mut self, now: Moment) -> Option<u32> {
        if self.next() > now {
            return None;
        }
        let number = self.due.pop_first().and_then(|(_, number)| u32::try_from(number).ok())?;
        self.all.get_mut(&number)?.due = Moment::NEVER;
        Some(number)
    }

    /// One for which the server is to be asked now, and whether that is one attempt.
    fn next_to_ask(&mut self) -> Option<(u32, bool)> {
        while let Some(number) = self.to_ask.pop_front() {
            let Some(lock) = self.all.get_mut(&number) else { continue };
            // Waiters in the queue get the lock at its release; others are asked for after that.
            if lock.to_ask.is_some_and(|once| !once || lock.being_released.is_none()) {
                return lock.to_ask.take().map(|once| (number, once));
            }
        }
        None
    }

    /// The caller that gets a lock first once the client has it.
    pub(super) fn first_caller(&self, number: u32) -> Option<Caller> {
        self.all.get(&number)?.table.first().copied().map(Caller::Call)
    }

    /// Whether a call for this lock may have to share it.
    pub(super) fn is_wanted(&self, lock: &Lock) -> bool {
        lock.options.linger.is_some() || !self.all.is_empty()
    }

    /// The lock as the client's calls share it. A call that does not set `linger` shares it if others do: it would
    /// otherwise wait for its own client. But no call gets a lease that outlives its holder for longer than the call's
    /// TTL.
    fn find(&mut self, lock: &Lock, remarks: &mut VecDeque<Remark>) -> Option<u32> {
        if !self.is_wanted(lock) || !self.is_possible || !lock.may_linger() {
            return None;
        }
        if let Some(number) = self.names.get(&lock.name) {
            if self.all.get(&number).is_some_and(|shared| shared.ttl == lock.options.ttl) {
                return Some(number);
            }
            if !std::mem::replace(&mut self.told_of_ttl, true) {
                let text = "callers of this client use a lock with linger and different TTLs, so \
                            they queue like other clients; use one ttl";
                remarks.push_back(Remark::warning(text).of(&lock.name));
            }
            return None;
        }
        let shared = Shared {
            name: lock.name.clone(),
            ttl: lock.options.ttl,
            table: LingerTable::new(lock.options.linger?),
            outer: None,
            holder: None,
            being_released: None,
            to_ask: None,
            due: Moment::NEVER,
            handed_on: Moment::PAST,
            is_brisk: false,
        };
        self.last += 1;
        self.all.insert(self.last, shared);
        self.names.insert(lock.name.clone(), self.last);
        Some(self.last)
    }

    fn forget(&mut self, number: u32) {
        if let Some(lock) = self.all.remove(&number) {
            self.names.remove(&lock.name);
            self.due.remove(&(lock.due, number.into()));
        }
    }
}

/// What calls want of them.
impl Machine {
    /// Takes a lock that lingers here and that nobody uses, without a request: its lease.
    pub(crate) fn take_lingering(&mut self, lock: &Arc<Lock>, now: Moment) -> Option<u32> {
        self.now = now;
        self.check_open().ok()?;
        let number = self.lingering.find(lock, &mut self.remarks)?;
        let wish = Wish { once: true, until: Moment::NEVER, max_hold: lock.options.max_hold };
        let mut effects = Vec::new();
        let shared = self.shared_for(number, lock)?;
        let taken = shared.table.take(wish, now, &mut effects);
        let lease = taken.and_then(|(id, fence)| self.part(number, lock, id, fence));
        self.carry_out_lingering(number, effects);
        match lease {
            Some(lease) => self.note_acquired(lease, now, None),
            // It is forgotten if it was not here.
            None => self.lingering.plan_at(number, now),
        }
        lease
    }

    /// Begins to take a lock that lingers; false if it does not.
    pub(super) fn enter(&mut self, call: u32, lock: &Arc<Lock>, patience: Patience) -> bool {
        let (now, options) = (self.now, &lock.options);
        let Some(number) = self.lingering.find(lock, &mut self.remarks) else { return false };
        let until = match patience {
            Patience::Once(within) => now + within.min(self.answer_time(options.ttl)),
            patience => patience.until(now),
        };
        let wish = Wish { once: !patience.waits(), until, max_hold: options.max_hold };
        let mut effects = Vec::new();
        let Some(shared) = self.shared_for(number, lock) else { return false };
        let entered = shared.table.enter(|| call, wish, now, &mut effects);
        let (holder, is_first) = (shared.holder, shared.table.first() == Some(&call));
        let caller = Caller::Call(call);
        match entered {
            Entered::Lease { id, fence } => {
                let lease = self.part(number, lock, id, fence);
                self.ended(caller, lease.map(Some).ok_or_else(Error::closed));
            }
            Entered::Busy => self.ended(caller, Ok(None)),
            Entered::Waits(id) => {
                if let Some(wish) = self.wishes.get_mut(&caller) {
                    wish.stage = Stage::Lingers(number, id);
                }
                // Otherwise it waits only for the server's answer so far.
                if !is_first || holder.is_some_and(|holder| self.leases.is_there(holder)) {
                    self.note_wait(caller);
                }
                self.foretell(number, Some(call));
            }
        }
        self.carry_out_lingering(number, effects);
        true
    }

    /// A lock's state, after a look how long the client still has it, and how long this call lets it stay.
    fn shared_for(&mut self, number: u32, lock: &Lock) -> Option<&mut Shared> {
        let now = self.now;
        let shared = self.current(number)?;
        if let Some(linger) = lock.options.linger {
            shared.table.stay(linger, now);
        }
        Some(shared)
    }

    /// The same for nobody. Nobody is to get what is over, or nearly so because the server does not answer.
    fn current(&mut self, number: u32) -> Option<&mut Shared> {
        let shared = self.lingering.all.get_mut(&number)?;
        if let Some(outer) = shared.outer {
            shared.table.rely_until(self.leases.relied_until(outer));
        }
        Some(shared)
    }

    /// Makes the lease of a call that gets the lock now.
    fn part(&mut self, number: u32, lock: &Arc<Lock>, holder: u64, fence: u64) -> Option<u32> {
        let shared = self.lingering.all.get_mut(&number)?;
        let part = Part { of: shared.outer?, lock: number, holder };
        shared.is_brisk = self.now.since(shared.handed_on) < BRISK;
        shared.handed_on = self.now;
        let lease = self.leases.keep_part(lock, part, fence, self.now);
        shared.holder = lease;
        lease
    }

    /// Notifies the next caller that it will have the lock soon, if the callers before it were quick. A caller that has just
    /// `entered` is notified only if it is the next.
    fn foretell(&mut self, number: u32, entered: Option<u32>) {
        let shared = self.lingering.all.get(&number).filter(|shared| shared.is_brisk);
        let next = shared.and_then(|shared| shared.table.first().copied());
        if let Some(call) = next.filter(|call| entered.is_none_or(|entered| entered == *call)) {
            self.events.push_back(Event::Soon { call });
        }
    }

    /// A call has given up its wait.
    pub(super) fn give_up_lingering(&mut self, number: u32, waiter: u64) {
        self.change(number, |table, _, effects| table.give_up(waiter, effects));
    }

    /// A call leaves the lock taken until it lapses: the client's lease, if it is this call's.
    pub(super) fn let_outer_lapse(
        &mut self,
        part: Part,
        call: Option<u32>,
        keep: Option<Duration>,
    ) {
        let shared = self.lingering.all.get_mut(&part.lock);
        let held = shared.filter(|shared| shared.table.is_held_by(part.holder));
        if let Some(outer) = held.and_then(|shared| shared.outer.take()) {
            self.change(part.lock, LingerTable::ended);
            self.let_lapse(outer, call, keep);
        } else if let Some(call) = call {
            self.fail(call, Error::lost(LossReason::Expired));
        }
    }
}

/// What becomes of them.
impl Machine {
    /// Tells the table something, and carries out what it says.
    pub(super) fn change(
        &mut self,
        number: u32,
        change: impl FnOnce(&mut LingerTable<u32>, Moment, &mut Vec<LingerEffect<u32>>),
    ) {
        let (now, mut effects) = (self.now, Vec::new());
        if let Some(shared) = self.current(number) {
            change(&mut shared.table, now, &mut effects);
            self.carry_out_lingering(number, effects);
        }
    }

    fn carry_out_lingering(&mut self, number: u32, effects: Vec<LingerEffect<u32>>) {
        for effect in effects {
            let Some(shared) = self.lingering.all.get_mut(&number) else { return };
            match effect {
                LingerEffect::Lease { caller, id, fence } => {
                    let caller = Caller::Call(caller);
                    let Some(lock) = self.wishes.get(&caller).map(|wish| wish.lock.clone()) else {
                        continue;
                    };
                    let lease = self.part(number, &lock, id, fence);
                    self.ended(caller, lease.map(Some).ok_or_else(Error::closed));
                    self.foretell(number, None);
                }
                LingerEffect::Fail(caller, Some(error)) => {
                    self.ended(Caller::Call(caller), Err(error));
                }
                LingerEffect::Fail(caller, None) => self.ended(Caller::Call(caller), Ok(None)),
                LingerEffect::TimedOut(caller) => {
                    let caller = Caller::Call(caller);
                    let Some(wish) = self.wishes.get(&caller) else { continue };
                    let error = if wish.patience.waits() {
                        timed_out(self.now.since(wish.since))
                    } else {
                        Error::unavailable("the server did not answer in time")
                    };
                    self.ended(caller, Err(error));
                }
                LingerEffect::Ask { once } => {
                    shared.to_ask = Some(once);
                    self.lingering.to_ask.push_back(number);
                }
                LingerEffect::StopAsking => {
                    shared.to_ask = None;
                    self.give_up_attempt(Caller::Outer(number));
                }
                LingerEffect::AskTurn => {
                    let Some(lease) = shared.outer else { continue };
                    let Some((claim, _)) = self.leases.to_release(lease) else { continue };
                    let deadline = self.answer_deadline(claim.ttl());
                    let purpose = Purpose::Turn { lock: number, lease, sent: self.now };
                    self.ask(purpose, Ask::Turn { claim }, deadline);
                }
                LingerEffect::Overdue => {
                    if let Some(holder) = shared.holder.take() {
                        self.lose(holder, LossReason::MaxHold);
                    }
                }
                LingerEffect::Release => {
                    if let Some(outer) = shared.outer.take() {
                        shared.being_released = Some(outer);
                        self.release_unwanted(outer);
                        if !self.leases.is_there(outer) {
                            // It was lost.
                            self.outer_released_now(number);
                        }
                    }
                }
                LingerEffect::Wake => self.lingering.plan_at(number, self.now),
            }
        }
    }

    /// Does what is due with them; false if nothing is.
    pub(super) fn look_after_lingering(&mut self) -> bool {
        if let Some((number, once)) = self.lingering.next_to_ask() {
            self.ask_for_outer(number, once);
            return true;
        }
        let Some(number) = self.lingering.next_due(self.now) else { return false };
        let mut next = None;
        self.change(number, |table, now, effects| next = table.plan(now, effects));
        let Some(lock) = self.lingering.all.get(&number) else { return true };
        match next {
            Some(next) => self.lingering.plan_at(number, next),
            None if lock.being_released.is_none() && lock.table.is_idle() => {
                self.lingering.forget(number);
            }
            None => {}
        }
        true
    }

    /// Asks the server for the lock, as its first caller described it.
    fn ask_for_outer(&mut self, number: u32, once: bool) {
        let first = self.lingering.all.get(&number).and_then(|lock| lock.table.first().copied());
        let first = first.and_then(|first| self.wishes.get(&Caller::Call(first)));
        let Some(wish) = first else { return };
        let (lock, hearing) = (Arc::new(wish.lock.outer()), wish.hearing.of_engine());
        let patience = if once { ONCE } else { Patience::Forever };
        self.begin(Caller::Outer(number), &lock, patience, self.now, hearing);
    }

    /// The server has granted the lock to the client, or not.
    pub(super) fn asked_for_outer(&mut self, number: u32, outcome: Result<Option<u32>>) {
        let Some(shared) = self.lingering.all.get_mut(&number) else {
            if let Ok(Some(lease)) = outcome {
                self.release_unwanted(lease);
            }
            return;
        };
        match outcome {
            Ok(Some(lease)) => {
                shared.outer = Some(lease);
                let fence = self.leases.grant(lease).map_or(0, |grant| grant.fence);
                let until = self.leases.relied_until(lease);
                self.change(number, |table, now, effects| {
                    table.granted(fence, until, now, effects);
                });
            }
            Ok(None) => {
                self.change(number, |table, now, effects| table.refused(None, now, effects));
            }
            Err(error) => {
                self.change(number, |table, now, effects| {
                    table.refused(Some(&error), now, effects);
                });
            }
        }
    }

    /// The client has lost a lock, and with it the call that has it.
    pub(super) fn outer_lost(&mut self, lease: u32, name: &str, reason: LossReason) {
        let Some(number) = self.lingering.names.get(name) else { return };
        let Some(shared) = self.lingering.all.get_mut(&number) else { return };
        if shared.outer != Some(lease) {
            return;
        }
        shared.outer = None;
        let holder = shared.holder.take();
        self.change(number, LingerTable::ended);
        if let Some(holder) = holder {
            self.lose(holder, reason);
        }
        // The server may still have it.
        self.release_unawaited(lease);
    }

    /// A lease was released: if it was the client's own, the server may be asked for the lock again.
    pub(super) fn outer_released(&mut self, lease: u32, name: &str) {
        let Some(number) = self.lingering.names.get(name) else { return };
        if self
            .lingering
            .all
            .get(&number)
            .is_some_and(|shared| shared.being_released == Some(lease))
        {
            self.outer_released_now(number);
        }
    }

    fn outer_released_now(&mut self, number: u32) {
        if let Some(shared) = self.lingering.all.get_mut(&number) {
            shared.being_released = None;
            self.lingering.to_ask.push_back(number);
            self.lingering.plan_at(number, self.now);
        }
    }

    /// The server has said whether somebody else waits, and its time.
    pub(super) fn told_turn(
        &mut self,
        number: u32,
        lease: u32,
        sent: Moment,
        answer: Result<Answered>,
        servers: &dyn Servers,
    ) {
        if self.lingering.all.get(&number).is_none_or(|shared| shared.outer != Some(lease)) {
            return;
        }
        let turn = match answer {
            Ok(Answered::Turn(Some(turn))) => Some(turn),
            Ok(Answered::Turn(None)) => {
                let reason = self.why_refused(lease, servers);
                return self.lose(lease, reason);
            }
            answer => {
                let error = why(answer);
                if error.kind() != ErrorKind::Closed {
                    self.remark(Remark::detail(format!(
                        "the client can't keep the lock for its callers, and releases it: {error}"
                    )));
                }
                None
            }
        };
        self.change(number, |table, now, effects| table.told(turn, sent, now, effects));
    }

    /// The connection to the server of some locks broke.
    pub(super) fn doubt_lingering(&mut self, meant: impl Fn(&str) -> bool) {
        let meant = self.lingering.all.iter().filter(|(_, lock)| meant(&lock.name));
        for number in meant.map(|(&number, _)| number).collect::<Vec<_>>() {
            self.change(number, LingerTable::doubt);
        }
    }

    /// Ends every wait for them, and gives those back that no call holds.
    pub(super) fn close_lingering(&mut self) {
        for number in self.lingering.all.keys().copied().collect::<Vec<_>>() {
            self.change(number, LingerTable::close);
        }
    }
}
