//! What a call wants: a lock, or several, in all that belongs to that. Each is attempted and waited for by itself
//! (`attempts.rs`); replicas are to have it, and the job under it may have been done before.

use std::sync::Arc;
use std::time::Duration;

use super::attempts::{Caller, Hearing};
use super::chores::Chore;
use super::meter::{Aside, Counted, Wait};
use super::phases::{Phase, Phases};
use super::{Answered, Ask, Event, Lock, Machine, Purpose, how_released, why};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::options::LockOptions;
use crate::decisions::attempt::Patience;
use crate::decisions::marks::{self, is_for, not_noted};
use crate::decisions::replica_tries::{self, Tries, too_few};
use crate::decisions::waiter::timed_out;

/// One attempt; the client's response timeout says how long the server has to answer.
pub(crate) const ONCE: Patience = Patience::Once(Duration::MAX);

/// How a call wants a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Terms {
    pub(crate) patience: Patience,
    /// Whether it is no error that somebody else has the lock.
    pub(crate) tries: bool,
    /// Since when it wants the lock.
    pub(crate) since: Moment,
    /// Of its first attempt.
    pub(crate) hearing: Hearing,
    pub(crate) counted: Counted,
}

impl Terms {
    pub(crate) fn new(patience: Patience, tries: bool, since: Moment) -> Self {
        Self { patience, tries, since, hearing: Hearing::default(), counted: Counted::Whole }
    }
}

/// What a call wants.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct Wish {
    pub(super) lock: Arc<Lock>,
    pub(super) patience: Patience,
    pub(super) since: Moment,
    pub(super) tries: bool,
    pub(super) hearing: Hearing,
    /// The lease of the job whose end is to be noted; 0 if it is about none.
    job: u32,
    /// The leases of those locks that it has already, in the order in which they were taken.
    pub(super) taken: Vec<u32>,
    /// Set if the acquire is more than one attempt or one wait for each lock.
    pub(super) phases: Option<Box<Phases>>,
    pub(super) stage: Stage,
    /// How often replicas were asked for this lock.
    replicating: Tries,
    /// Why the last request about the job failed.
    error: Option<Error>,
    /// Set while it waits for the lock that it takes now.
    pub(super) wait: Aside<Option<Wait>>,
    pub(super) counted: Counted,
}

/// How far it has come with the lock that it takes now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    /// It is attempted, or waited for at the server.
    Wanted,
    /// It waits for another call of this client's: the number of the lock among those that linger, and its own there.
    Lingers(u32, u64),
    /// Replicas are to have this lease.
    Replicating(u32),
    /// It is taken again after a pause.
    Pausing,
    /// It asks whether the job under this lease was done.
    Looking(u32),
    /// It removes what says so of an earlier job.
    Clearing(u32),
}

impl Wish {
    pub(super) fn new(lock: Arc<Lock>, terms: Terms, job: u32) -> Self {
        let tries_first = job == 0 && lock.options.tries_first();
        Self {
            phases: tries_first.then(|| Box::new(Phases::new(Phase::Try, Vec::new(), false))),
            lock,
            patience: terms.patience,
            since: terms.since,
            tries: terms.tries,
            hearing: terms.hearing,
            job,
            taken: Vec::new(),
            stage: Stage::Wanted,
            replicating: Tries::default(),
            error: None,
            wait: Aside(None),
            counted: terms.counted,
        }
    }

    /// The lock that it takes now.
    pub(super) fn present(&self) -> Arc<Lock> {
        self.lock.one(self.lock.number_after(self.taken.len()))
    }

    /// When its caller began the acquire, as it is measured.
    pub(super) fn began(&self) -> Moment {
        if let Counted::Rest(began) = self.counted { began } else { self.since }
    }

    /// The options of that lock.
    fn present_options(&self) -> &LockOptions {
        self.lock.options_of(self.lock.number_after(self.taken.len()))
    }

    /// The lease that it would not have without having come so far.
    fn lease(&self) -> Option<u32> {
        match self.stage {
            Stage::Replicating(lease) | Stage::Looking(lease) | Stage::Clearing(lease) => {
                Some(lease)
            }
            Stage::Wanted | Stage::Lingers(..) | Stage::Pausing => None,
        }
    }
}

/// What the host wants.
impl Machine {
    /// Takes a lock: [`Event::Acquired`] or [`Event::Failed`]; if the call only `tries`, [`Event::Busy`] is a possible end, too.
    pub(crate) fn acquire(&mut self, call: u32, lock: &Arc<Lock>, terms: Terms, now: Moment) {
        self.now = now;
        self.wish(Caller::Call(call), Wish::new(lock.clone(), terms, 0));
    }

    /// Notes that the job of this lease is done, so that no host does it again: [`Event::Done`] or [`Event::Failed`].
    pub(crate) fn mark_done(&mut self, lease: u32, call: u32, now: Moment) {
        let held = self.check(lease, now);
        self.now = now;
        match held.and_then(|()| self.leases.mark(lease, now)) {
            Ok(mark) => {
                let wish = Wish::new(Arc::new(mark), Terms::new(ONCE, true, now), lease);
                self.wish(Caller::Mark(call), wish);
            }
            Err(error) => self.fail(call, error),
        }
    }

    /// Nobody waits for this call any more, and no event follows. A lock that it would get is released.
    pub(crate) fn give_up(&mut self, call: u32, now: Moment) {
        self.now = now;
        if let Some(wish) = self.give_up_wish(Caller::Call(call)) {
            self.note_not_acquired(&wish, Some(ErrorKind::Cancelled));
        }
    }
}

/// How they get it.
impl Machine {
    pub(super) fn wish(&mut self, caller: Caller, mut wish: Wish) {
        if let Err(error) = self.check_open_for(caller) {
            self.release_offers(&mut wish);
            return self.tell(caller, &wish, Err(error.at(&wish.lock.name)));
        }
        let lingers =
            self.lingering.is_wanted(&wish.lock).then(|| (wish.lock.clone(), wish.patience));
        if lingers.is_some() {
            // The client waits for its callers, by attempts of its own.
            wish.phases = None;
        }
        self.wishes.insert(caller, wish);
        match (caller, lingers) {
            (Caller::Call(call), Some((lock, patience))) if self.enter(call, &lock, patience) => {}
            _ => self.take_next(caller),
        }
    }

    /// Begins with the next lock, or has all.
    pub(super) fn take_next(&mut self, caller: Caller) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        if wish.taken.len() < wish.lock.count() {
            wish.stage = Stage::Wanted;
            if wish.phases.is_some() {
                return self.begin_in_phase(caller);
            }
            let (lock, patience, since) = (wish.present(), wish.patience, wish.since);
            let hearing = wish.hearing;
            wish.hearing = hearing.of_engine();
            return self.begin(caller, &lock, patience, since, hearing);
        }
        let (taken, lock) = (std::mem::take(&mut wish.taken), wish.lock.clone());
        // One may have been lost while another was waited for: all are taken anew then. With offers, that is
        // decided when the caller resumes: a lapsed offer's lock may still be free.
        let is_checked = taken.len() > 1 && !lock.options.waits_for_offer();
        if is_checked && !taken.iter().all(|&lease| self.is_held(lease, self.now)) {
            for lease in taken {
                self.release_unwanted(lease);
            }
            return self.take_next(caller);
        }
        let first = self.leases.join(&lock, &taken);
        self.conclude(caller, Ok(first));
    }

    /// An attempt has come to its end: with a lease, without one as somebody else has the lock, or it failed.
    pub(super) fn ended(&mut self, caller: Caller, outcome: Result<Option<u32>>) {
        if let Caller::Outer(lock) = caller {
            return self.asked_for_outer(lock, outcome);
        }
        let is_offer = self.gets_offer(caller);
        let Some(wish) = self.wishes.get_mut(&caller) else {
            if let Ok(Some(lease)) = outcome {
                self.release_unwanted(lease);
            }
            return;
        };
        match outcome {
            Ok(Some(lease)) if is_offer => {
                self.leases.make_offer(lease);
                self.note_offer(caller);
                wish_of(&mut self.wishes, caller, |wish| wish.taken.push(lease));
                self.take_next(caller);
            }
            Ok(Some(lease)) if wish.present_options().min_replicas > 0 => {
                wish.stage = Stage::Replicating(lease);
                self.have_replicated(caller, lease);
            }
            Ok(Some(lease)) => self.look_for_mark(caller, lease),
            Ok(None) if self.wait_after_attempt(caller) => {}
            Ok(None) => self.conclude(caller, Ok(None)),
            Err(error) if self.retry_after_error(caller, &error) => {}
            Err(error) => self.failed(caller, error),
        }
    }

    /// A lock was not taken. The end of a job is still noted, as long as its lease lasts.
    fn failed(&mut self, caller: Caller, error: Error) {
        let is_mark = matches!(caller, Caller::Mark(_));
        if is_mark && error.is_retryable() {
            self.insist(caller, Stage::Pausing, error);
        } else {
            self.conclude(caller, Err(error));
        }
    }

    fn have_replicated(&mut self, caller: Caller, lease: u32) {
        let (Some(wish), Some((claim, _))) =
            (self.wishes.get(&caller), self.leases.to_release(lease))
        else {
            return;
        };
        let wanted = wish.present().options.min_replicas;
        let answer = self.answer_time(claim.ttl());
        let (patience, since) = wish.limit(self.now);
        let deadline = replica_tries::deadline(patience, since, self.now, answer);
        let ask = Ask::Replicate { claims: vec![claim], wanted };
        self.ask(Purpose::Replicate { caller, lease }, ask, deadline);
    }

    /// So many replicas have a lease.
    pub(super) fn replicated(&mut self, caller: Caller, lease: u32, answer: Result<Answered>) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        if wish.stage != Stage::Replicating(lease) {
            return;
        }
        let wanted = wish.present().options.min_replicas;
        let counted = match answer {
            Ok(Answered::Replicated(mut each)) => {
                each.pop().map_or_else(|| Err(too_few(0, wanted)), |(_, counted)| counted)
            }
            answer => Err(why(answer)),
        };
        let error = match counted {
            Ok(counted) if counted.until.is_none() => Error::lost(LossReason::Refused),
            Ok(counted) if counted.count >= wanted => {
                self.leases.note_replicas(lease, counted.count);
                return self.look_for_mark(caller, lease);
            }
            Ok(counted) => too_few(counted.count, wanted),
            Err(error) => error,
        };
        let error = error.at(&wish.present().name);
        let again = wish.replicating.again(&error, wish.patience, wish.since, self.now);
        wish.stage = Stage::Pausing;
        self.release_unwanted(lease);
        match again {
            Some(at) => drop(self.chores.add(Chore::GoOn(caller), at)),
            None => self.failed(caller, error),
        }
    }

    /// It has the lock: was the job done that is to run under it?
    fn look_for_mark(&mut self, caller: Caller, lease: u32) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        // The common case spares the work of `present`.
        if wish.lock.count() == 1 && wish.lock.options.once.is_none() {
            let (since, wait) = (wish.began(), wish.wait.0);
            if let Caller::Call(_) = caller {
                self.note_acquired(lease, since, wait);
            }
            return self.conclude(caller, Ok(Some(lease)));
        }
        let lock = wish.present();
        if lock.options.once.is_none() {
            wish.replicating = Tries::default();
            return self.have(caller, lease);
        }
        wish.stage = Stage::Looking(lease);
        let ask = Ask::Inspect { name: marks::mark_of(&lock.name).into() };
        self.ask_about_mark(caller, lease, ask);
    }

    fn ask_about_mark(&mut self, caller: Caller, lease: u32, ask: Ask) {
        let deadline = self.now + self.response_timeout;
        self.ask(Purpose::Mark { caller, lease }, ask, deadline);
    }

    /// What was asked about the mark of a job.
    pub(super) fn looked(&mut self, caller: Caller, lease: u32, answer: Result<Answered>) {
        let now = self.now;
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        if wish.lease() != Some(lease) {
            return;
        }
        let (lock, stage, wanted_for) = (wish.present(), wish.stage, now.since(wish.since));
        let keep = lock.options.once.unwrap_or_default();
        let is_done = match answer {
            Ok(Answered::Seen(seen)) => {
                let is_done = seen.holders.iter().any(|mark| is_for(wanted_for, mark, keep));
                if !is_done && !seen.holders.is_empty() {
                    // It would be in the way of ours. Its caller was in the queue before us.
                    wish.stage = Stage::Clearing(lease);
                    let ask = Ask::ForceRelease { name: marks::mark_of(&lock.name).into() };
                    return self.ask_about_mark(caller, lease, ask);
                }
                is_done
            }
            answer => match how_released(answer) {
                Ok(_) => false,
                Err(error) if error.is_retryable() => return self.insist(caller, stage, error),
                Err(error) => return self.fail_with(caller, lease, error),
            },
        };
        self.leases.set_job(lease, is_done, &lock, now);
        self.have(caller, lease);
    }

    /// It has the lock that it was taking, and goes on with the next.
    fn have(&mut self, caller: Caller, lease: u32) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        wish.taken.push(lease);
        let (since, wait) = (wish.began(), wish.wait.0.take());
        self.note_acquired(lease, since, wait);
        self.take_next(caller);
    }

    fn fail_with(&mut self, caller: Caller, lease: u32, error: Error) {
        self.release_unwanted(lease);
        self.conclude(caller, Err(error));
    }

    /// Asks again a little later, for as long as the lease lasts that it is about.
    fn insist(&mut self, caller: Caller, stage: Stage, error: Error) {
        wish_of(&mut self.wishes, caller, |wish| (wish.stage, wish.error) = (stage, Some(error)));
        self.chores.add(Chore::GoOn(caller), self.now + marks::PAUSE);
    }

    /// A pause is over.
    pub(super) fn go_on(&mut self, caller: Caller) {
        let Some(wish) = self.wishes.get_mut(&caller) else { return };
        let (lease, stage, error) = (wish.lease(), wish.stage, wish.error.take());
        let (lock, about) = (wish.present(), lease.unwrap_or(wish.job));
        if let Some(error) = error
            && !self.is_held(about, self.now)
        {
            if let Some(lease) = lease {
                self.release_unwanted(lease);
            }
            return self.conclude(caller, Err(error));
        }
        let name = || marks::mark_of(&lock.name).into();
        match stage {
            Stage::Pausing => {
                if let Caller::Mark(_) = caller {
                    // Each attempt has its own time.
                    let now = self.now;
                    wish_of(&mut self.wishes, caller, |wish| wish.since = now);
                }
                self.take_next(caller);
            }
            Stage::Looking(lease) => {
                self.ask_about_mark(caller, lease, Ask::Inspect { name: name() });
            }
            Stage::Clearing(lease) => {
                self.ask_about_mark(caller, lease, Ask::ForceRelease { name: name() });
            }
            Stage::Wanted | Stage::Lingers(..) | Stage::Replicating(_) => {}
        }
    }

    /// A wish is over: it has all that it wanted, or somebody else has a lock, or it failed.
    pub(super) fn conclude(&mut self, caller: Caller, outcome: Result<Option<u32>>) {
        let Some(mut wish) = self.wishes.remove(&caller) else { return };
        self.release_offers(&mut wish);
        if !matches!(outcome, Ok(Some(_))) {
            wish.taken.iter().for_each(|&lease| self.release_unwanted(lease));
        }
        self.tell(caller, &wish, outcome);
    }

    pub(super) fn tell(&mut self, caller: Caller, wish: &Wish, outcome: Result<Option<u32>>) {
        let call = match caller {
            Caller::Call(call) => call,
            Caller::Mark(call) => {
                if outcome.is_ok() {
                    self.leases.note_marked(wish.job);
                }
                match outcome {
                    Ok(Some(mark)) => self.let_lapse(mark, Some(call), None),
                    // Whoever has the mark had lost this lock, and has still done the job.
                    Ok(None) => self.done(call),
                    Err(error) => {
                        let error = not_noted(&error);
                        let error =
                            error.at(self.leases.name(wish.job).as_deref().unwrap_or_default());
                        self.fail(call, error);
                    }
                }
                return;
            }
            Caller::Outer(_) => return,
        };
        match &outcome {
            Ok(Some(_)) => {}
            Err(error)
                if wish.counted == Counted::First && error.kind() == ErrorKind::Cancelled => {}
            outcome => self.note_not_acquired(wish, outcome.as_ref().err().map(Error::kind)),
        }
        let event = match outcome {
            Ok(Some(lease)) => {
                let Some(grant) = self.leases.deliver(lease, wish) else { return };
                Event::Acquired { call, lease, grant }
            }
            Ok(None) if wish.tries => Event::Busy { call },
            Ok(None) => {
                let waited = wish.patience.waits().then(|| self.now.since(wish.since));
                let error = timed_out(waited.unwrap_or_default()).at(&wish.present().name);
                Event::Failed { call, error }
            }
            Err(error) if wish.tries && error.kind() == ErrorKind::AcquireTimeout => {
                Event::Busy { call }
            }
            Err(error) => Event::Failed { call, error: error.at(&wish.present().name) },
        };
        self.events.push_back(event);
    }

    /// Nobody wants it any more: whatever it has, or would get, goes back.
    pub(super) fn give_up_wish(&mut self, caller: Caller) -> Option<Wish> {
        let mut wish = self.wishes.remove(&caller)?;
        match wish.stage {
            Stage::Wanted => drop(self.give_up_attempt(caller)),
            Stage::Lingers(lock, waiter) => self.give_up_lingering(lock, waiter),
            _ => {}
        }
        self.release_offers(&mut wish);
        for lease in wish.lease().into_iter().chain(wish.taken.iter().copied()) {
            self.release_unwanted(lease);
        }
        Some(wish)
    }

    /// The client is closed.
    pub(super) fn end_wishes(&mut self) {
        let callers: Vec<_> = self.wishes.keys().copied().collect();
        // That a job is done is still noted: another host would do it again.
        for caller in callers.into_iter().filter(|caller| !matches!(caller, Caller::Mark(_))) {
            if let Some(mut wish) = self.give_up_wish(caller) {
                let error = Error::closed().at(&wish.present().name);
                wish.taken.clear();
                self.tell(caller, &wish, Err(error));
            }
        }
    }
}

fn wish_of(
    wishes: &mut super::numbered::Numbered<Caller, Wish>,
    caller: Caller,
    change: impl FnOnce(&mut Wish),
) {
    if let Some(wish) = wishes.get_mut(&caller) {
        change(wish);
    }
}
