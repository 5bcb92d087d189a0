//! Calls that act on several locks by their owner tokens. A drop-in extends or releases its set so.
//!
//! Each lock has its own [`TokenCall`], whose requests are joined into parts (`parts.rs`). This file
//! gathers their results, and makes sure that all locks get a new expiry, or none:
//!
//! - The server changes the locks of one part only if all of them are held.
//! - If one of several parts fails, the others are rolled back to their old expiries. A rollback
//!   that fails is not reported, as the call fails anyway.
//! - Where the server takes no sets, all locks are checked before any is changed.

use std::sync::Arc;
use std::time::Duration;

use super::token_calls::{ExpiryUndo, TokenCall, TokenCallId, TokenRequest, time_between};
use super::{Event, Machine};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::{Expiry, StoredToken, TokenAction};
use crate::base::ids::CallId;
use crate::base::impossible::impossible;

/// By how much a rollback may leave an expiry later than it was. Old expiries within this time
/// share one request, as each was measured from its own response. The exact value is only a
/// trade-off between requests and precision.
const UNDO_PRECISION: Duration = Duration::from_millis(50);

/// The arguments of a call on several locks by their tokens.
#[derive(Clone, Copy)]
pub(crate) struct TokenSetRequest<'a> {
    /// The name and the token of each lock.
    pub(crate) locks: &'a [(&'a str, &'a [u8])],
    pub(crate) action: TokenAction,
    /// As [`TokenRequest::outage`].
    pub(crate) outage: Option<Duration>,
}

/// The result of a call on several locks by their tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HeldLocks {
    /// How many of the locks their tokens held. For a new expiry, that is all of them or 0.
    pub count: u32,
    /// How long all of those are held, from the start of the call: zero after a release, and
    /// `Duration::MAX` without an expiry.
    pub valid: Duration,
}

impl HeldLocks {
    /// The result if no token held its lock.
    pub const NONE: Self = Self { count: 0, valid: Duration::ZERO };
}

/// A call on several locks that has not ended.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct TokenSet {
    /// The locks and their tokens, in the order of their requests.
    locks: Vec<(Arc<str>, StoredToken)>,
    action: TokenAction,
    min_replicas: u32,
    since: Moment,
    /// When retries end.
    retry_until: Moment,
    step: Step,
    /// When the current step began.
    step_since: Moment,
    /// How many locks have no result in the current step.
    pending: usize,
    held: HeldLocks,
    error: Option<Error>,
    /// The index of each lock that has its new expiry, and what would roll that back.
    changed: Vec<(u32, ExpiryUndo)>,
}

/// A step of a call on several locks. Each sends its requests, and waits for all of their results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// Asks whether all locks are held, where the server can't change them by one request.
    Check,
    /// Carries out the caller's action.
    Act,
    /// Rolls the new expiries back, as not all locks got one.
    Undo,
}

/// The result at the start of a step. Each held lock raises `count`, and can lower `valid`.
const NONE_HELD_YET: HeldLocks = HeldLocks { count: 0, valid: Duration::MAX };

impl TokenSet {
    /// Whether the action must change all locks or none. That holds for a new expiry.
    fn is_all_or_none(&self) -> bool {
        matches!(self.action, TokenAction::Set(_) | TokenAction::Replace(_))
    }

    fn has_failed(&self) -> bool {
        self.error.is_some() || self.held.count as usize != self.locks.len()
    }

    fn request(&self, index: u32, action: TokenAction, now: Moment) -> TokenRequest<'_> {
        let (name, token) = &self.locks[index as usize];
        let outage = Some(self.retry_until.since(now));
        TokenRequest {
            name,
            token: token.as_bytes(),
            action,
            outage,
            min_replicas: self.min_replicas,
        }
    }
}

impl Machine {
    /// Begins a call on several locks, which ends with [`Event::HeldLocks`] or [`Event::Failed`]. A
    /// new expiry must reach `min_replicas`.
    ///
    /// # Errors
    ///
    /// As [`act_on_token`](Self::act_on_token), before any lock is changed.
    pub(crate) fn act_on_tokens(
        &mut self,
        call: CallId,
        request: TokenSetRequest<'_>,
        min_replicas: u32,
        now: Moment,
    ) -> Result<()> {
        self.now = now;
        let locks = request.locks.iter().map(|&(name, token)| (name.into(), token.into()));
        let mut set = TokenSet {
            locks: locks.collect(),
            action: self.check_token_action(request.action)?,
            min_replicas,
            since: now,
            retry_until: now + request.outage.unwrap_or(self.response_timeout),
            step: Step::Act,
            step_since: now,
            pending: 0,
            held: NONE_HELD_YET,
            error: None,
            changed: Vec::new(),
        };
        // The names are sorted in reverse. A caller that waits for the same set is queued at its
        // first name. If that lock is released last, the caller finds the others free.
        set.locks.sort_by(|one, other| other.0.cmp(&one.0));
        let mut members = self.members_of(&set, set.action)?;
        if set.is_all_or_none() && members.len() < set.locks.len() {
            // One of the tokens can't hold its lock on this backend, so no lock is changed.
            members.clear();
        } else if set.is_all_or_none() && !members.iter().all(|(_, member)| member.is_batched()) {
            set.step = Step::Check;
            members = self.members_of(&set, TokenAction::Check)?;
        }
        self.begin_step(call, set, members);
        Ok(())
    }

    /// How many locks a call by tokens has; `None` for a call on one lock, or one that has ended.
    pub(crate) fn token_set_size(&self, call: CallId) -> Option<usize> {
        self.token_sets.get(&call).map(|set| set.locks.len())
    }

    /// Prepares the action for each lock, except those that can't have their token on this backend.
    fn members_of(&self, set: &TokenSet, action: TokenAction) -> Result<Vec<(u32, TokenCall)>> {
        let mut members = Vec::with_capacity(set.locks.len());
        for (index, (name, _)) in (0..).zip(&set.locks) {
            let member = self.new_token_call(set.request(index, action, self.now), true);
            members.extend(member.map_err(|error| error.at(name))?.map(|member| (index, member)));
        }
        Ok(members)
    }

    fn begin_step(&mut self, call: CallId, mut set: TokenSet, members: Vec<(u32, TokenCall)>) {
        if members.is_empty() {
            return self.finish_token_set(call, set);
        }
        set.pending = members.len();
        set.step_since = self.now;
        self.token_sets.insert(call, set);
        for (index, member) in members {
            self.begin_token_call(TokenCallId { call, index }, member);
        }
    }

    /// Records the result for one lock of a set: for how long its token holds it, if at all. The
    /// last result ends the current step.
    pub(super) fn note_member_result(
        &mut self,
        TokenCallId { call, index }: TokenCallId,
        result: Result<Option<Duration>>,
        undo: Option<ExpiryUndo>,
    ) {
        let Some(set) = self.token_sets.get_mut(&call) else {
            return impossible!("a set has ended before the result of one of its locks");
        };
        set.changed.extend(undo.map(|undo| (index, undo)));
        match result {
            _ if set.step == Step::Undo => {}
            Ok(Some(valid)) => {
                set.held.count += 1;
                let earlier_steps = set.step_since.since(set.since);
                set.held.valid = set.held.valid.min(valid.saturating_add(earlier_steps));
            }
            Ok(None) => {}
            Err(error) => drop(set.error.get_or_insert(error)),
        }
        set.pending -= 1;
        if set.pending == 0
            && let Some(set) = self.token_sets.remove(&call)
        {
            self.end_step(call, set);
        }
    }

    /// Begins the next step once each lock has a result, or ends the call.
    fn end_step(&mut self, call: CallId, mut set: TokenSet) {
        match set.step {
            Step::Check if !set.has_failed() => {
                set.step = Step::Act;
                set.held = NONE_HELD_YET;
                match self.members_of(&set, set.action) {
                    Ok(members) => self.begin_step(call, set, members),
                    Err(error) => self.fail(call, error),
                }
            }
            Step::Act if set.is_all_or_none() && set.has_failed() => {
                set.step = Step::Undo;
                set.min_replicas = 0;
                set.retry_until = set.retry_until.min(self.now + self.response_timeout);
                let members = self.undoing_members(&set);
                self.begin_step(call, set, members);
            }
            _ => self.finish_token_set(call, set),
        }
    }

    /// Prepares the requests that give the changed locks their old expiries back. Locks whose old
    /// expiries are within [`UNDO_PRECISION`] all get the latest of them, so that they share a
    /// request.
    fn undoing_members(&self, set: &TokenSet) -> Vec<(u32, TokenCall)> {
        let mut changed = set.changed.clone();
        changed.sort_by_key(|(index, undo)| (std::cmp::Reverse(undo.expires_at), *index));
        let mut expires_at = Moment::PAST;
        let undo = |(index, undo): (u32, ExpiryUndo)| {
            if undo.expires_at > expires_at || undo.expires_at + UNDO_PRECISION < expires_at {
                expires_at = undo.expires_at;
            }
            let expiry = match time_between(self.now, expires_at) {
                Duration::MAX => Expiry::Never,
                // Stores count in ms, and accept no expiry of zero.
                left => Expiry::After(left.max(Duration::from_millis(1))),
            };
            let request = set.request(index, TokenAction::Set(expiry), self.now);
            let Ok(Some(mut member)) = self.new_token_call(request, true) else {
                impossible!("a backend that has set an expiry can't restore it");
                return None;
            };
            member.make_undo(undo);
            Some((index, member))
        };
        changed.into_iter().filter_map(undo).collect()
    }

    fn finish_token_set(&mut self, call: CallId, set: TokenSet) {
        let is_refused = set.held.count == 0 || set.is_all_or_none() && set.has_failed();
        let held = if is_refused { HeldLocks::NONE } else { set.held };
        match set.error {
            Some(error) => self.fail(call, error),
            None => self.events.push_back(Event::HeldLocks { call, held }),
        }
    }
}
