//! The machine's description of a lock to acquire.

use std::sync::Arc;
use std::time::Duration;

use super::ONCE;
use crate::base::detached::Detached;
use crate::base::error::{Error, Result};
use crate::base::options::LockOptions;
use crate::base::token::Token;
use crate::decisions::attempt::WaitLimit;
use crate::decisions::done_markers::mark_of;
use crate::decisions::periodic::periodic_marker_of;
use crate::protocol::{Claim, Mode};

const CENTURY: Duration = Duration::from_hours(100 * 365 * 24);

/// A lock's name and options, and any further locks that are acquired together with it.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub struct Lock {
    pub(crate) name: Arc<str>,
    pub(crate) options: Arc<LockOptions>,
    /// The other locks of an all-or-nothing acquire. They have the indexes from 1 on; this lock has
    /// 0.
    others: Vec<Arc<Lock>>,
    /// The indexes of all locks in acquisition order; empty for a single lock.
    order: Vec<usize>,
}

impl Lock {
    pub(crate) fn single(name: Arc<str>, options: LockOptions) -> Self {
        Self { name, options: Arc::new(options), others: Vec::new(), order: Vec::new() }
    }

    /// Combines this lock with others, to be acquired in `order`.
    pub(crate) fn and(&self, others: Vec<Arc<Self>>, order: Vec<usize>) -> Self {
        Self { others, order, ..self.clone() }
    }

    /// Refuses locks whose options don't allow taking them together.
    pub(crate) fn check_group_options<'a>(
        &self,
        others: impl Iterator<Item = &'a Self>,
    ) -> Result<()> {
        for other in others {
            if self.options.replaces.is_some() || other.options.replaces.is_some() {
                return Err(Error::invalid("replaces is for one lock", "acquire it alone"));
            }
            if self.options.adopt.is_some() || other.options.adopt.is_some() {
                return Err(Error::invalid("a text to adopt is for one lock", "adopt it alone"));
            }
            if self.options.every.is_some() || other.options.every.is_some() {
                return Err(Error::invalid("a periodic job has one lock", "acquire it alone"));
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

    /// Builds a claim on this lock with the given token. `default_label` replaces an empty label.
    pub(super) fn claim(&self, token: Token, default_label: &Arc<str>) -> Claim {
        let options = &self.options;
        let token = token.wanting(options.mode()).marked_if(options.drop_in);
        let label = if options.label.is_empty() { default_label } else { &options.label };
        let mut claim = Claim::new(self.name.clone(), token, options.ttl_ms(), label.clone());
        claim.is_of_drop_in = options.drop_in;
        if let Some(text) = &options.adopt {
            // The text was validated with the options.
            claim.adopts = Detached::parse(text.as_bytes()).ok().map(|text| Arc::new(text.lease));
        }
        claim
    }

    /// The wait limit for an acquire whose caller has asked for `limit`.
    pub(super) fn wait_limit(&self, limit: WaitLimit) -> WaitLimit {
        match limit {
            _ if self.options.adopt.is_some() && limit.waits() => ONCE,
            _ if self.options.every.is_some() && limit.waits() => ONCE,
            // Only a wait without a time limit gives up during an outage.
            WaitLimit::Forever if self.options.outlast_outage => WaitLimit::For(CENTURY),
            limit => limit,
        }
    }

    /// The number of locks that are acquired together.
    pub(crate) fn count(&self) -> usize {
        1 + self.others.len()
    }

    /// The names of all locks that are acquired together.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        std::iter::once(&self.name).chain(self.others.iter().map(|other| &other.name))
    }

    /// The index of the lock to acquire next, once `taken` locks are held.
    pub(super) fn index_after(&self, taken: usize) -> usize {
        self.order.get(taken).copied().unwrap_or(0)
    }

    /// The lock at this index, where 0 is `self`.
    pub(super) fn get(self: &Arc<Self>, index: usize) -> Arc<Self> {
        index.checked_sub(1).map_or_else(|| self.clone(), |at| self.others[at].clone())
    }

    /// The options of the lock at this index.
    pub(super) fn options_of(&self, index: usize) -> &LockOptions {
        index.checked_sub(1).map_or(&self.options, |at| &self.others[at].options)
    }

    /// Whether the lock's options allow lingering.
    pub(super) fn may_linger(&self) -> bool {
        let options = &self.options;
        options.min_replicas == 0
            && !options.is_job()
            && options.replaces.is_none()
            && options.adopt.is_none()
            && options.renew
            && options.mode() == Mode::Exclusive
    }

    /// The description of the outer lease that the client holds while this lock lingers.
    pub(super) fn outer(&self) -> Self {
        let options =
            LockOptions { max_hold: None, linger: None, is_outer: true, ..(*self.options).clone() };
        Self::single(self.name.clone(), options)
    }

    /// The name of the done marker for this lock's job.
    pub(super) fn marker_name(&self) -> Arc<str> {
        let is_periodic = self.options.every.is_some();
        if is_periodic { periodic_marker_of(&self.name) } else { mark_of(&self.name) }.into()
    }

    /// The done marker for this lock's job.
    pub(super) fn done_marker(&self, ttl: Duration, label: Arc<str>) -> Self {
        let options = LockOptions {
            ttl,
            label,
            renew: false,
            max_hold: None,
            once: None,
            every: None,
            ..(*self.options).clone()
        };
        Self::single(self.marker_name(), options)
    }
}
