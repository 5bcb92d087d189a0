//! Waits for locks: the table of waiters decides, and this module carries out what it says.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::attempts::Caller;
use super::chores::Chore;
use super::numbered::{Names, Numbered};
use super::{Answered, Ask, Machine, Purpose, earliest, why};
use crate::backend::Granted;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::planted_bug::{self, PlantedBug};
use crate::base::remark::Remark;
use crate::base::token::Token;
use crate::decisions::wait_table::{Effect, Table, Task};
#[cfg(feature = "model")]
use crate::decisions::waiter::Stage;
use crate::decisions::waiter::{ENDLESS, LONG_WAIT, Waiter};

/// The waiters of one client, and a wait loop for each lock that is waited for.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Waits {
    pub(super) table: Table<Caller>,
    loops: Numbered<u32, WaitLoop>,
    names: Names,
    last: u32,
    /// Those that plan anew.
    woken: VecDeque<u32>,
    due: BTreeSet<(Moment, u64)>,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct WaitLoop {
    name: Arc<str>,
    /// Whether it has a request under way.
    is_busy: bool,
    next: Moment,
}

impl Waits {
    pub(super) fn woken(&mut self) -> Option<u32> {
        self.woken.pop_front()
    }

    /// Whether a wait loop is to plan now.
    #[cfg(not(target_family = "wasm"))]
    pub(super) fn is_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    fn wake(&mut self, name: &str) {
        self.woken.extend(self.names.get(name));
    }

    /// Whether each waiter's wait loop asks for it now, or looks by the time at which it has to.
    #[cfg(feature = "model")]
    pub(super) fn look_in_time(&self, now: Moment) -> bool {
        self.table.waiters().filter(|(_, waiter)| waiter.in_loop).all(|(_, waiter)| {
            let wait_loop = self.names.get(&waiter.claim.name).and_then(|at| self.loops.get(&at));
            let look = match waiter.stage {
                Stage::Queued { look_at, .. } => look_at,
                Stage::Join { at } => at,
                Stage::Attempting => Moment::PAST,
            };
            wait_loop.is_some_and(|one| one.is_busy || one.next <= look.max(now))
        })
    }

    /// When a wait loop is due.
    pub(super) fn next(&self) -> Moment {
        earliest(&self.due)
    }
}

impl Machine {
    /// Has the wait loops plan that are due.
    pub(super) fn wake_waits(&mut self) {
        while self.waits.next() <= self.now {
            let Some((_, number)) = self.waits.due.pop_first() else { return };
            self.waits.woken.extend(u32::try_from(number).ok());
        }
    }

    /// A message reports that a claim was granted.
    pub(super) fn granted(&mut self, name: &str, token: Token, grant: Granted) {
        let is_kept = self.leases.has(&token);
        let effect = self.waits.table.granted(name, token, grant, self.now, |_| is_kept);
        self.carry_out(effect);
    }

    /// Messages may have been missed: the waiters ask.
    pub(super) fn poll_now(&mut self, meant: impl Fn(&str) -> bool) {
        let effects = self.waits.table.poll_now(self.now, meant);
        self.carry_out(effects);
    }

    /// Nobody hears of the grants any more that this listener would have heard of.
    pub(super) fn listener_lost(&mut self, listener: u32) {
        let tokens = &mut self.tokens;
        let effects = self.waits.table.listener_lost(listener, self.now, || tokens.next());
        self.carry_out(effects);
    }

    pub(super) fn carry_out(&mut self, effects: impl IntoIterator<Item = Effect<Caller>>) {
        for effect in effects {
            match effect {
                Effect::Lease { waiter, grant, valid_until, straggler } => {
                    let Some(attempt) = self.end_wait(waiter.caller) else { continue };
                    let (ticket, claim) = (waiter.ticket(), waiter.claim);
                    let lease = self.keep(&attempt.lock, claim, grant, valid_until, straggler);
                    self.leases.set_ticket(lease, ticket);
                    self.ended(waiter.caller, Ok(Some(lease)));
                }
                Effect::Fail { waiter, error } => {
                    if self.end_wait(waiter.caller).is_some() {
                        self.ended(waiter.caller, Err(error));
                    }
                }
                Effect::Expire(waiter) => self.say_goodbye(waiter),
                Effect::Withdraw { claim, straggling } => {
                    self.withdraw(claim, straggling, self.now);
                }
                Effect::StartLoop(name) => {
                    let waits = &mut self.waits;
                    waits.last = waits.last.wrapping_add(1);
                    waits.names.insert(name.clone(), waits.last);
                    let wait_loop = WaitLoop { name, is_busy: false, next: Moment::NEVER };
                    waits.loops.insert(waits.last, wait_loop);
                    waits.woken.push_back(waits.last);
                }
                Effect::WakeLoop(_) if planted_bug::is_active(PlantedBug::NotWoken) => {}
                Effect::WakeLoop(name) => self.waits.wake(&name),
                Effect::WarnOfLongWait { name, endless: true } => {
                    let text = format!("this process has waited 10 s for a lock, and {ENDLESS}");
                    self.remark(Remark::warning(text).of(&name).waited(LONG_WAIT));
                }
                Effect::WarnOfLongWait { name, .. } => {
                    if self.leases.holds(&name) {
                        let text = "this process has waited 10 s for a lock that it holds itself";
                        self.remark(Remark::warning(text).of(&name).waited(LONG_WAIT));
                    }
                }
            }
        }
    }

    /// Does what the wait loop of a lock has to do now.
    pub(super) fn plan(&mut self, number: u32) {
        let Some(wait_loop) = self.waits.loops.get_mut(&number) else { return };
        let name = wait_loop.name.clone();
        self.waits.due.remove(&(wait_loop.next, number.into()));
        wait_loop.next = Moment::NEVER;
        let Some(plan) = self.waits.table.plan(&name, self.now, !wait_loop.is_busy) else {
            self.waits.loops.remove(&number);
            self.waits.names.remove(&name);
            return;
        };
        wait_loop.is_busy |= plan.task.is_some();
        wait_loop.next = plan.next;
        if plan.next != Moment::NEVER {
            self.waits.due.insert((plan.next, number.into()));
        }
        self.carry_out(plan.effects);
        let Some(task) = plan.task else { return };
        let ask = match &task {
            Task::Join { claim, .. } => Ask::Attempt { claim: claim.clone(), queue: true },
            Task::Poll { claims, .. } => Ask::Poll { claims: claims.clone() },
        };
        let deadline = self.answer_deadline(task.ttl());
        self.ask(Purpose::Wait { name, task }, ask, deadline);
    }

    /// A wait loop's request was answered.
    pub(super) fn waited(&mut self, name: &str, task: Task, answer: Result<Answered>) {
        let answers = match answer {
            Ok(Answered::Attempt(answer)) => Ok(vec![answer]),
            Ok(Answered::Poll(answers)) => Ok(answers),
            answer => Err(why(answer)),
        };
        let answers = task.answered(answers);
        for (waiter, _, answer) in &answers {
            if let Some(&caller) = self.waits.table.caller(*waiter) {
                self.note_answer(caller, answer);
                self.replace_if_queued(caller, answer);
            }
        }
        let tokens = &mut self.tokens;
        let effects = self.waits.table.apply(answers, self.now, || tokens.next());
        if let Some(number) = self.waits.names.get(name)
            && let Some(wait_loop) = self.waits.loops.get_mut(&number)
        {
            wait_loop.is_busy = false;
            self.waits.woken.push_back(number);
        }
        self.carry_out(effects);
    }

    /// A caller has waited long enough: its claim is cancelled first.
    fn say_goodbye(&mut self, waiter: Waiter<Caller>) {
        let (deadline, claim) = (waiter.withdrawal_deadline(self.now), waiter.claim.clone());
        let chore = self.chores.add(Chore::Goodbye(Box::new(waiter)), Moment::NEVER);
        match deadline {
            Some(deadline) => {
                self.ask(Purpose::Chore(chore), Ask::Withdraw { claim }, deadline);
            }
            None => self.said_goodbye(chore, true),
        }
    }

    /// The server has heard that a waiter leaves, or does not answer.
    pub(super) fn said_goodbye(&mut self, chore: u32, heard: bool) {
        let Some(Chore::Goodbye(mut waiter)) = self.chores.remove(chore) else { return };
        let (error, withdrawal) = waiter.expired(heard, self.now);
        if let Some(withdrawal) = withdrawal {
            self.carry_out_withdrawal(waiter.claim.clone(), withdrawal);
        }
        if self.end_wait(waiter.caller).is_some() {
            self.ended(waiter.caller, Err(error));
        }
    }
}
