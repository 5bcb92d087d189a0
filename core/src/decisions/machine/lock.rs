//! A lock, as it is to be taken.

use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Claim, Mode};
use crate::base::error::{Error, Result};
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::decisions::marks::mark_of;

/// A lock's name, and how it is to be held.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub struct Lock {
    pub(crate) name: Arc<str>,
    pub(crate) options: Arc<LockOptions>,
    /// Those that are taken with it, or none of them.
    others: Vec<Arc<Lock>>,
    /// In which order all of them are taken, by their numbers; empty if it is alone.
    order: Vec<usize>,
}

impl Lock {
    pub(crate) fn alone(name: Arc<str>, options: LockOptions) -> Self {
        Self { name, options: Arc::new(options), others: Vec::new(), order: Vec::new() }
    }

    /// It and others, which are taken in this order.
    pub(crate) fn and(&self, others: Vec<Arc<Self>>, order: Vec<usize>) -> Self {
        Self { others, order, ..self.clone() }
    }

    /// Refuses locks whose options don't allow taking them together.
    pub(crate) fn check_together<'a>(&self, others: impl Iterator<Item = &'a Self>) -> Result<()> {
        for other in others {
            if self.options.replaces.is_some() || other.options.replaces.is_some() {
                return Err(Error::invalid("replaces is for one lock", "acquire it alone"));
            }
            if self.options.expiry.is_some() != other.options.expiry.is_some() {
                let what = "only some of the locks have a fixed expiry";
                return Err(Error::invalid(what, "give one to all of them, or to none"));
            }
            if self.options.waits_for_offer() != other.options.waits_for_offer() {
                let what = "only some of the locks have `outage` and a TTL above 10 s";
                return Err(Error::invalid(what, "give all of them the same options"));
            }
        }
        Ok(())
    }

    /// The claim of a lease of this lock.
    pub(super) fn claim(&self, token: Token) -> Claim {
        let (options, token) = (&self.options, token.wanting(self.options.mode()));
        Claim::new(self.name.clone(), token, options.ttl_ms(), options.label.clone())
    }

    /// How many are taken together.
    pub(super) fn count(&self) -> usize {
        1 + self.others.len()
    }

    /// The names of all that are taken together.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.name).chain(self.others.iter().map(|other| &*other.name))
    }

    /// The number of the one that is taken next, after so many.
    pub(super) fn number_after(&self, taken: usize) -> usize {
        self.order.get(taken).copied().unwrap_or(0)
    }

    /// One of them, by its number.
    pub(super) fn one(self: &Arc<Self>, number: usize) -> Arc<Self> {
        number.checked_sub(1).map_or_else(|| self.clone(), |at| self.others[at].clone())
    }

    /// The options of one of them.
    pub(super) fn options_of(&self, number: usize) -> &LockOptions {
        number.checked_sub(1).map_or(&self.options, |at| &self.others[at].options)
    }

    /// Whether the client may keep it for its calls.
    pub(super) fn may_linger(&self) -> bool {
        let options = &self.options;
        self.others.is_empty()
            && options.min_replicas == 0
            && options.once.is_none()
            && options.renew
            && options.mode() == Mode::Exclusive
    }

    /// The same lock as the client holds it that hands it on among its calls.
    pub(super) fn outer(&self) -> Self {
        let options =
            LockOptions { max_hold: None, linger: None, is_outer: true, ..(*self.options).clone() };
        Self::alone(self.name.clone(), options)
    }

    /// The lock that is held for so long if the job under this one was done.
    pub(super) fn mark(&self, keep: Duration) -> Self {
        let options =
            LockOptions { ttl: keep, renew: false, once: None, ..(*self.options).clone() };
        Self::alone(mark_of(&self.name).into(), options)
    }
}
