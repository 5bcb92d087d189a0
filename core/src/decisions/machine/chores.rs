//! The client's work in the background: it withdraws claims that nobody waits for, and repeats releases until the server
//! has answered.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::attempts::Caller;
use super::numbered::Numbered;
use super::{Answered, Ask, Machine, Purpose, Servers, earliest, how_released};
use crate::backend::withdrawal::{Withdrawal, failure};
use crate::backend::{Claim, Released};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::remark::Remark;
use crate::decisions::release::Repetition;
use crate::decisions::waiter::Waiter;

/// One thing to do.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) enum Chore {
    Withdraw {
        claim: Arc<Claim>,
        withdrawal: Withdrawal,
        /// Whether the server has heard of it: what follows is for the sake of stragglers.
        heard: bool,
    },
    /// A lease that its holder does not wait for.
    Release {
        lease: u32,
        claim: Arc<Claim>,
        /// When it lapses by itself, as far as the client knows. A slow server has it for longer, so that one release is
        /// sent in any case.
        until: Moment,
        is_told: bool,
        repetition: Repetition,
    },
    /// Of a waiter whose time is over.
    Goodbye(Box<Waiter<Caller>>),
    /// A wish goes on after a pause.
    GoOn(Caller),
    /// A single attempt has waited long enough for a release of its own client.
    TryAgain(Caller),
    /// The pause of a call by token is over.
    RetryTokenCall(u32),
}

#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Chores {
    all: Numbered<u32, Chore>,
    /// Those that wait for their time, and not for an answer.
    due: BTreeSet<(Moment, u64)>,
    last: u32,
}

impl Chores {
    pub(super) fn add(&mut self, chore: Chore, at: Moment) -> u32 {
        self.last = self.last.wrapping_add(1);
        self.all.insert(self.last, chore);
        self.again(self.last, at);
        self.last
    }

    fn again(&mut self, number: u32, at: Moment) {
        if at != Moment::NEVER {
            self.due.insert((at, number.into()));
        }
    }

    pub(super) fn remove(&mut self, number: u32) -> Option<Chore> {
        self.all.remove(&number)
    }

    pub(super) fn next(&self) -> Moment {
        earliest(&self.due)
    }

    /// A chore that is due.
    pub(super) fn due(&mut self, now: Moment) -> Option<u32> {
        if self.next() > now {
            return None;
        }
        self.due.pop_first().and_then(|(_, number)| u32::try_from(number).ok())
    }

    /// The claims that are still to be withdrawn or released.
    #[cfg(feature = "model")]
    pub(super) fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.all.values().filter_map(|chore| match chore {
            Chore::Withdraw { claim, .. } | Chore::Release { claim, .. } => Some(&**claim),
            Chore::Goodbye(waiter) => Some(&*waiter.claim),
            Chore::GoOn(_) | Chore::TryAgain(_) | Chore::RetryTokenCall(_) => None,
        })
    }

    /// The names of the locks whose release the server has not confirmed.
    pub(super) fn unreleased(&self) -> impl Iterator<Item = &Arc<str>> {
        self.all.values().filter_map(|chore| match chore {
            Chore::Release { claim, .. } => Some(&claim.name),
            _ => None,
        })
    }

    #[cfg(not(target_family = "wasm"))]
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the server is still to hear of something.
    pub(super) fn is_busy(&self) -> bool {
        let waits =
            |chore: &Chore| matches!(chore, Chore::Withdraw { heard: true, .. } | Chore::GoOn(_));
        !self.all.values().all(waits)
    }
}

impl Machine {
    /// Withdraws a claim from then on; `straggling` if a request for it may still be on its way.
    pub(crate) fn withdraw(&mut self, claim: Arc<Claim>, straggling: bool, at: Moment) {
        let withdrawal = Withdrawal::new(claim.ttl(), straggling, at);
        self.carry_out_withdrawal(claim, withdrawal);
    }

    pub(super) fn carry_out_withdrawal(&mut self, claim: Arc<Claim>, withdrawal: Withdrawal) {
        if let Some(at) = withdrawal.next() {
            self.chores.add(Chore::Withdraw { claim, withdrawal, heard: false }, at);
        }
    }

    /// Gives a lease back without anybody waiting for that.
    pub(super) fn release_unawaited(&mut self, lease: u32) {
        if let Some((claim, until)) = self.leases.to_release(lease) {
            let repetition = Repetition::default();
            let chore = Chore::Release { lease, claim, until, is_told: false, repetition };
            self.chores.add(chore, self.now);
        }
    }

    pub(super) fn do_chore(&mut self, number: u32) {
        let now = self.now;
        let (ask, deadline) = match self.chores.all.get_mut(&number) {
            Some(Chore::Withdraw { claim, withdrawal, .. }) => {
                (Ask::Withdraw { claim: claim.clone() }, withdrawal.deadline(now))
            }
            Some(Chore::Release { claim, until, is_told, .. }) if now < *until || !*is_told => {
                *is_told = true;
                (
                    Ask::Release { claim: claim.clone() },
                    now + self.response_timeout.min(claim.ttl()),
                )
            }
            Some(&mut Chore::Release { lease, .. }) => {
                self.chores.remove(number);
                return self.was_released(lease);
            }
            Some(&mut Chore::GoOn(caller)) => {
                self.chores.remove(number);
                return self.go_on(caller);
            }
            Some(&mut Chore::TryAgain(caller)) => return self.try_again(caller),
            Some(&mut Chore::RetryTokenCall(call)) => {
                self.chores.remove(number);
                return self.send_token_request(call);
            }
            Some(Chore::Goodbye(_)) | None => return,
        };
        self.ask(Purpose::Chore(number), ask, deadline);
    }

    pub(super) fn chore_answered(
        &mut self,
        number: u32,
        answer: Result<Answered>,
        servers: &dyn Servers,
    ) {
        let now = self.now;
        match self.chores.all.get_mut(&number) {
            Some(Chore::Goodbye(_)) => self.said_goodbye(number, answer.is_ok()),
            Some(Chore::Withdraw { claim, withdrawal, heard }) => {
                *heard |= answer.is_ok();
                let answer = answer.map(drop);
                let left = withdrawal.answered(&answer, now);
                let remark = answer.err().map(|error| failure(claim, &error, left));
                match withdrawal.next() {
                    Some(at) => self.chores.again(number, at),
                    None => drop(self.chores.remove(number)),
                }
                self.remarks.extend(remark);
            }
            Some(Chore::Release { lease, repetition, until, .. }) => {
                let (lease, answer) = (*lease, how_released(answer));
                // A late release finds that the lease has lapsed, which is no loss.
                let is_telling = !repetition.maybe_done() && now < *until;
                let (is_first, pause) = (repetition.is_first(), repetition.again(&answer));
                match answer {
                    Ok(Released::NotHeld) if is_telling => self.warn_of_unconfirmed(lease, servers),
                    Err(error) if error.is_retryable() || error.kind() == ErrorKind::Closed => {}
                    Err(error) if is_first || pause.is_none() => {
                        let text = format!("a release in the background failed: {error}");
                        self.remark(Remark::warning(text));
                    }
                    _ => {}
                }
                if let Some(pause) = pause {
                    return self.chores.again(number, now + pause);
                }
                self.chores.remove(number);
                self.was_released(lease);
            }
            Some(Chore::GoOn(_) | Chore::TryAgain(_) | Chore::RetryTokenCall(_)) | None => {}
        }
    }
}
