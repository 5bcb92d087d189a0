//! Decides what happens to a client's waiters at each message, answer and moment. It is given the
//! time and new tokens, and returns [`Effect`]s for the machine to carry out.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::waiter::{NextStep, Stage, Waiter};
use crate::backend::poll_times::goes_along;
use crate::backend::{Answer, Claim, Granted, not_understood};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::LockOptions;
use crate::base::token::Token;

/// How many waiters one poll asks about at most (protocol, "Scripts").
const POLL_MOST: usize = 200;

/// The waiters of one client. `C` identifies the caller that waits.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq))]
pub(crate) struct Table<C> {
    /// By id.
    waiters: FxHashMap<u64, Waiter<C>>,
    /// The ids by token. A waiter gets a new token when it has lost its place in the queue.
    tokens: FxHashMap<Token, u64>,
    /// By lock name: each lock that the engine waits for has a loop on the engine.
    loops: HashMap<Arc<str>, WaitLoop>,
    last_id: u64,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct WaitLoop {
    /// The waiters that it looks after.
    ids: Vec<u64>,
    /// When it plans next if nothing wakes it before.
    next: Moment,
    /// Claims that are withdrawn once their waiters are in the queue with their new tokens.
    replaced: Vec<Replaced>,
}

/// The claim that a waiter had when its listener was lost. It may have been granted the lock. Its
/// cancel then hands the lock on, so the waiter has to be back at its place before.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct Replaced {
    waiter: u64,
    claim: Arc<Claim>,
    straggling: bool,
}

/// What the caller of a [`Table`] must do.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum Effect<C> {
    /// The wait ends with a lease. The lease must be in the schedule before another message is read.
    Lease {
        /// The caller that gets it.
        waiter: Waiter<C>,
        /// Its fence and slot.
        grant: Granted,
        /// Until when it is valid.
        valid_until: Moment,
        /// Whether a request with its token may still arrive.
        straggler: bool,
    },
    /// The wait has failed.
    Fail {
        /// Whose.
        waiter: Waiter<C>,
        /// Why.
        error: Error,
    },
    /// The caller has waited long enough: cancel its claim, then tell the caller.
    Expire(Waiter<C>),
    /// Withdraw a claim that nobody waits for, in the background.
    Withdraw {
        /// That claim.
        claim: Arc<Claim>,
        /// Whether a request for it may still be on its way on a connection that broke.
        straggling: bool,
    },
    /// Start the wait loop of this lock.
    StartLoop(Arc<str>),
    /// Have the wait loop of this lock plan now.
    WakeLoop(Arc<str>),
    /// A wait has lasted 10 s. Log a warning if the lock can't become free.
    WarnOfLongWait {
        /// The lock.
        name: Arc<str>,
        /// Whether it never becomes free by itself. Otherwise this process may hold it.
        endless: bool,
    },
}

/// What a wait loop does next.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct Plan<C> {
    /// Carry these out now.
    pub effects: Vec<Effect<C>>,
    /// Send this request now.
    pub task: Option<Task>,
    /// When to plan again.
    pub next: Moment,
}

/// A request to the server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Task {
    /// Acquire the lock, or join its queue.
    Join {
        /// The waiter.
        id: u64,
        /// Its claim.
        claim: Arc<Claim>,
    },
    /// Ask how waiters in the queue of one lock stand.
    Poll {
        /// The waiters.
        ids: Vec<u64>,
        /// Their claims.
        claims: Vec<Arc<Claim>>,
    },
}

/// The waiters that a request was for, each with its claim and the answer.
pub(crate) type Answers = Vec<(u64, Arc<Claim>, Result<Answer>)>;

impl Task {
    /// The shortest TTL of its claims: the answer is of no use after that.
    pub(crate) fn ttl(&self) -> Duration {
        match self {
            Self::Join { claim, .. } => claim.ttl(),
            Self::Poll { claims, .. } => {
                claims.iter().map(|claim| claim.ttl()).min().unwrap_or_default()
            }
        }
    }

    /// The answer for each waiter.
    pub(crate) fn answered(self, answers: Result<Vec<Answer>>) -> Answers {
        let (ids, claims) = match self {
            Self::Join { id, claim } => (vec![id], vec![claim]),
            Self::Poll { ids, claims } => (ids, claims),
        };
        let mut answers = match answers {
            Ok(answers) => answers.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error); claims.len()],
        };
        answers.resize_with(claims.len(), || Err(not_understood("poll")));
        ids.into_iter().zip(claims).zip(answers).map(|((id, c), a)| (id, c, a)).collect()
    }
}

impl<C> Default for Table<C> {
    fn default() -> Self {
        Self {
            waiters: FxHashMap::default(),
            tokens: FxHashMap::default(),
            loops: HashMap::new(),
            last_id: 0,
        }
    }
}

impl<C> Table<C> {
    /// Adds a waiter, and returns its id. Call it before the acquire is sent: the message that
    /// grants the lock may come before the answer. The caller makes the first attempt itself.
    pub(crate) fn enter(
        &mut self,
        claim: &Arc<Claim>,
        caller: C,
        until: Moment,
        now: Moment,
    ) -> u64 {
        self.last_id += 1;
        let id = self.last_id;
        self.tokens.insert(claim.token, id);
        self.waiters.insert(id, Waiter::new(claim.clone(), caller, until, now));
        id
    }

    /// Removes a waiter whose own attempt was granted, and returns the lease that `keep` makes.
    /// `None` if a message reported the grant first: then the wait ends with the lease that was
    /// made of that.
    ///
    /// `keep` is called before the token is forgotten here. A late message about the grant must
    /// find the token in one of the two places, or it would be answered with a cancel.
    pub(crate) fn end_with_lease<L>(&mut self, id: u64, keep: impl FnOnce() -> L) -> Option<L> {
        if !self.waiters.contains_key(&id) {
            return None;
        }
        let lease = keep();
        self.remove(id);
        Some(lease)
    }

    /// The caller of a waiter that is still there.
    pub(crate) fn caller(&self, id: u64) -> Option<&C> {
        self.waiters.get(&id).map(|waiter| &waiter.caller)
    }

    /// When the first waiter may lose its place unless its wait loop runs; `NEVER` without waiters.
    pub(crate) fn danger(&self) -> Moment {
        self.waiters.values().map(Waiter::danger).fold(Moment::NEVER, Moment::min)
    }

    /// Notes which listener hears of the waiter's grant. Call it before
    /// [`hand_to_engine`](Self::hand_to_engine).
    pub(crate) fn set_listener(&mut self, id: u64, listener: u32) {
        if let Some(waiter) = self.waiters.get_mut(&id)
            && waiter.claim.heard_by != listener
        {
            waiter.claim = Arc::new(Claim { heard_by: listener, ..Claim::clone(&waiter.claim) });
        }
    }

    /// Lets the engine look after a wait, when the caller's own attempt was answered without a
    /// grant, or failed.
    pub(crate) fn hand_to_engine(
        &mut self,
        id: u64,
        answer: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
    ) -> Vec<Effect<C>> {
        // If it is not in the table, a message has ended the wait already.
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return Vec::new();
        };
        waiter.in_loop = true;
        let name = waiter.claim.name.clone();
        let mut effects = Vec::new();
        self.note_answer(id, answer, now, new_token, &mut effects);
        self.join_loop(id, name, &mut effects);
        effects
    }

    fn join_loop(&mut self, id: u64, name: Arc<str>, effects: &mut Vec<Effect<C>>) {
        let Some(waiter) = self.waiters.get(&id) else {
            return;
        };
        if let Some(wait_loop) = self.loops.get_mut(&name) {
            wait_loop.ids.push(id);
            // Waking the engine's thread costs as much as all the rest, so we do it only if needed.
            if waiter.next() < wait_loop.next {
                effects.push(Effect::WakeLoop(name));
            }
        } else {
            // A new loop plans at once.
            let next = Moment::from_nanos(0);
            self.loops.insert(name.clone(), WaitLoop { ids: vec![id], next, replaced: Vec::new() });
            effects.push(Effect::StartLoop(name));
        }
    }

    /// Removes a waiter whose caller gives up.
    pub(crate) fn give_up(&mut self, id: u64) -> Option<Effect<C>> {
        let waiter = self.remove(id)?;
        // If the caller's own attempt is under way, the backend cancels it behind itself.
        (waiter.in_loop && !waiter.nothing_sent()).then(|| {
            let straggling = waiter.straggles();
            Effect::Withdraw { claim: waiter.claim, straggling }
        })
    }

    /// Ends the wait of a claim that a message reports as granted. `kept` tells whether a token
    /// belongs to a lease that we hold already.
    pub(crate) fn granted(
        &mut self,
        name: &str,
        token: Token,
        grant: Granted,
        now: Moment,
        kept: impl FnOnce(&Token) -> bool,
    ) -> Option<Effect<C>> {
        let Some(&id) = self.tokens.get(&token) else {
            // Nobody waits for it any more: cancel it, so that the next waiter gets the lock at
            // once.
            let stray = || Arc::new(stray(name, token));
            return (!kept(&token)).then(|| Effect::Withdraw { claim: stray(), straggling: false });
        };
        let waiter = self.waiters.get_mut(&id).filter(|waiter| &*waiter.claim.name == name)?;
        let valid_until = waiter.granted_until(now);
        if valid_until.since(now) < waiter.claim.ttl() / 2 {
            // The lease may be old. A poll confirms it, and makes it last a full TTL.
            waiter.look(now);
            let name = waiter.claim.name.clone();
            return self.loops.contains_key(&name).then_some(Effect::WakeLoop(name));
        }
        let waiter = self.remove(id)?;
        // The message may have overtaken a request that the wait loop has repeated.
        let straggler = waiter.straggles();
        Some(Effect::Lease { waiter, grant, valid_until, straggler })
    }

    /// Gives new tokens to the waiters whose grants this lost listener would have heard of; the
    /// engine hears of the new ones. Waiters whose first attempt is still under way keep theirs:
    /// they check their listener when it is over.
    pub(crate) fn listener_lost(
        &mut self,
        listener: u32,
        now: Moment,
        mut new_token: impl FnMut() -> Result<Token>,
    ) -> Vec<Effect<C>> {
        let relies = |waiter: &Waiter<C>| waiter.in_loop && waiter.claim.heard_by == listener;
        let mut ids: Vec<u64> =
            self.waiters.iter().filter(|(_, waiter)| relies(waiter)).map(|(&id, _)| id).collect();
        ids.sort_unstable();
        let mut effects = Vec::new();
        for id in ids {
            let Some(waiter) = self.waiters.get_mut(&id) else { continue };
            let name = waiter.claim.name.clone();
            let step = waiter.change_token(now, &mut new_token);
            self.take_step(id, step, &mut effects);
            if self.waiters.contains_key(&id)
                && let Some(wait_loop) = self.loops.get_mut(&name)
                && let Some(Effect::Withdraw { claim, straggling }) =
                    effects.pop_if(|last| matches!(last, Effect::Withdraw { .. }))
            {
                wait_loop.replaced.push(Replaced { waiter: id, claim, straggling });
            }
            effects.push(Effect::WakeLoop(name));
        }
        effects
    }

    /// Has the waiters of some locks polled now, because messages may have been missed.
    pub(crate) fn poll_now(&mut self, now: Moment, meant: impl Fn(&str) -> bool) -> Vec<Effect<C>> {
        for waiter in self.waiters.values_mut().filter(|waiter| meant(&waiter.claim.name)) {
            waiter.look(now);
        }
        self.wake(meant)
    }

    /// Ends every wait with `Closed`. The caller withdraws each claim once.
    pub(crate) fn close(&mut self) -> Vec<Effect<C>> {
        let mut ids: Vec<u64> = self.waiters.keys().copied().collect();
        ids.sort_unstable();
        let waiters: Vec<Waiter<C>> = ids.into_iter().filter_map(|id| self.remove(id)).collect();
        let closed = |waiter: Waiter<C>| {
            let error = Error::closed().at(&waiter.claim.name);
            Effect::Fail { waiter, error }
        };
        waiters.into_iter().map(closed).chain(self.wake(|_| true)).collect()
    }

    /// Decides what the wait loop of a lock does now; `idle` if it has no request under way. `None`
    /// if nobody waits for the lock any more: then the loop ends.
    pub(crate) fn plan(&mut self, name: &str, now: Moment, idle: bool) -> Option<Plan<C>> {
        let WaitLoop { ids, replaced, .. } = self.loops.get(name)?;
        let ids = ids.clone();
        if ids.is_empty() && replaced.is_empty() && idle {
            self.loops.remove(name);
            return None;
        }
        let mut plan = Plan { effects: Vec::new(), task: None, next: Moment::NEVER };
        let mut joining = None;
        let mut polling = Vec::new();
        let mut must_poll = false;
        for id in ids {
            let Some(waiter) = self.waiters.get_mut(&id) else {
                continue;
            };
            if now >= waiter.until {
                plan.effects.extend(self.remove(id).map(Effect::Expire));
                continue;
            }
            if now >= waiter.warn_at {
                waiter.warn_at = Moment::NEVER;
                let (name, endless) = (waiter.claim.name.clone(), waiter.is_endless());
                plan.effects.push(Effect::WarnOfLongWait { name, endless });
            }
            plan.next = plan.next.min(waiter.until).min(waiter.warn_at);
            match waiter.stage {
                _ if !idle => {}
                Stage::Attempting => {}
                Stage::Join { at } if at <= now => {
                    joining.get_or_insert(id);
                }
                Stage::Join { at } => plan.next = plan.next.min(at),
                Stage::Queued { look_at, .. } => {
                    must_poll |= look_at <= now;
                    polling.push((look_at, id));
                }
            }
        }
        plan.task = if let Some(id) = joining {
            self.join_task(id, now)
        } else if must_poll {
            self.poll_task(polling, now)
        } else {
            let next_look = polling.iter().map(|(at, _)| *at).min();
            plan.next = plan.next.min(next_look.unwrap_or(Moment::NEVER));
            None
        };
        if let Some(wait_loop) = self.loops.get_mut(name) {
            let is_due = |old: &mut Replaced| {
                let stage = self.waiters.get(&old.waiter).map(|waiter| waiter.stage);
                matches!(stage, None | Some(Stage::Queued { .. }))
            };
            for Replaced { claim, straggling, .. } in wait_loop.replaced.extract_if(.., is_due) {
                plan.effects.push(Effect::Withdraw { claim, straggling });
                // The loop may have stayed only for this, and can end.
                plan.next = now;
            }
            wait_loop.next = plan.next;
        }
        Some(plan)
    }

    /// Notes the answers to a wait loop's request.
    pub(crate) fn apply(
        &mut self,
        answers: Answers,
        now: Moment,
        mut new_token: impl FnMut() -> Result<Token>,
    ) -> Vec<Effect<C>> {
        let mut effects = Vec::new();
        for (id, claim, answer) in answers {
            // Otherwise the answer is of no use: the caller has left, and its cancel went behind
            // this request; or a message ended the wait first.
            if self.waiters.get(&id).is_some_and(|waiter| waiter.claim.token == claim.token) {
                self.note_answer(id, &answer, now, &mut new_token, &mut effects);
            }
        }
        effects
    }

    /// Notes the answer to one waiter's request.
    fn note_answer(
        &mut self,
        id: u64,
        answer: &Result<Answer>,
        now: Moment,
        new_token: impl FnOnce() -> Result<Token>,
        effects: &mut Vec<Effect<C>>,
    ) {
        let Some(waiter) = self.waiters.get_mut(&id) else {
            return;
        };
        let step = waiter.note_answer(answer, now, new_token);
        self.take_step(id, step, effects);
    }

    fn take_step(&mut self, id: u64, step: NextStep, effects: &mut Vec<Effect<C>>) {
        match step {
            NextStep::Wait => {}
            NextStep::Granted { grant, valid_until } => {
                if let Some(waiter) = self.remove(id) {
                    let straggler = waiter.unanswered;
                    effects.push(Effect::Lease { waiter, grant, valid_until, straggler });
                }
            }
            NextStep::Failed(error) => {
                if let Some(waiter) = self.remove(id) {
                    let (claim, straggling) = (waiter.claim.clone(), waiter.unanswered);
                    let error = error.at(&claim.name);
                    effects.push(Effect::Fail { waiter, error });
                    effects.push(Effect::Withdraw { claim, straggling });
                }
            }
            NextStep::ChangedToken { old, unanswered } => {
                self.tokens.remove(&old.token);
                if let Some(waiter) = self.waiters.get(&id) {
                    self.tokens.insert(waiter.claim.token, id);
                }
                effects.push(Effect::Withdraw { claim: old, straggling: unanswered });
            }
        }
    }

    fn join_task(&mut self, id: u64, now: Moment) -> Option<Task> {
        let waiter = self.waiters.get_mut(&id)?;
        waiter.acquire_sent(now);
        Some(Task::Join { id, claim: waiter.claim.clone() })
    }

    /// A poll for the waiters that are due, and for those that would be soon, so that fewer polls
    /// are needed. One poll serves waiters with the same listener only.
    fn poll_task(&mut self, mut queued: Vec<(Moment, u64)>, now: Moment) -> Option<Task> {
        queued.sort_unstable();
        let mut ids = Vec::new();
        let mut claims: Vec<Arc<Claim>> = Vec::new();
        for (look_at, id) in queued {
            let waiter = self.waiters.get_mut(&id)?;
            let other = claims.first().is_some_and(|c| c.heard_by != waiter.claim.heard_by);
            if other {
                continue;
            }
            if look_at > now + goes_along(waiter.claim.ttl()) || claims.len() == POLL_MOST {
                break;
            }
            waiter.request_sent();
            ids.push(id);
            claims.push(waiter.claim.clone());
        }
        Some(Task::Poll { ids, claims })
    }

    fn remove(&mut self, id: u64) -> Option<Waiter<C>> {
        let waiter = self.waiters.remove(&id)?;
        self.tokens.remove(&waiter.claim.token);
        if let Some(wait_loop) = self.loops.get_mut(&waiter.claim.name) {
            wait_loop.ids.retain(|&other| other != id);
        }
        Some(waiter)
    }

    fn wake(&self, meant: impl Fn(&str) -> bool) -> Vec<Effect<C>> {
        let mut names: Vec<Arc<str>> =
            self.loops.keys().filter(|name| meant(name)).cloned().collect();
        names.sort_unstable();
        names.into_iter().map(Effect::WakeLoop).collect()
    }
}

/// A claim to cancel a token that nobody here knows any more.
fn stray(name: &str, token: Token) -> Claim {
    // We don't know its TTL, which says how long the withdrawal is tried.
    Claim::new(name.into(), token, LockOptions::default().ttl_ms(), "".into())
}

#[cfg(feature = "model")]
impl<C> Table<C> {
    /// Whether a waiter had this token before, and it is still to be withdrawn.
    pub(crate) fn was_replaced(&self, token: &Token) -> bool {
        self.loops.values().flat_map(|one| &one.replaced).any(|old| old.claim.token == *token)
    }

    /// Every waiter, sorted by id.
    pub(crate) fn waiters(&self) -> impl Iterator<Item = (u64, &Waiter<C>)> {
        let mut waiters: Vec<_> = self.waiters.iter().map(|(&id, waiter)| (id, waiter)).collect();
        waiters.sort_unstable_by_key(|(id, _)| *id);
        waiters.into_iter()
    }
}

#[cfg(feature = "model")]
impl<C: std::hash::Hash> std::hash::Hash for Table<C> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        crate::base::hash_map(&self.waiters, state);
        crate::base::hash_map(&self.tokens, state);
        crate::base::hash_map(&self.loops, state);
        self.last_id.hash(state);
    }
}

#[cfg(test)]
#[path = "wait_table_tests.rs"]
mod tests;
