//! Tracks the primary through its Sentinels. The client queries them before it connects, and
//! subscribes to their fail-over announcements.

use super::discovery::{Discovery, Query, QueryResult};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::log::log;
use crate::base::url::Host;
use crate::protocol::redis::sentinel::{
    KnownPrimary, Name, Primary, REFRESH_TIMEOUT, RESUBSCRIBE_PAUSE, STRAGGLER_WAIT,
    choose_primary, latest,
};

/// A client's Sentinels, and the primary that they have named.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Sentinels {
    hosts: Vec<Host>,
    known: KnownPrimary,
    /// The round of queries to all Sentinels, if one is in progress.
    pending_refresh: Option<Refresh>,
    /// The Sentinels without a subscription, and when to subscribe to each.
    unsubscribed: Vec<(Host, Moment)>,
    is_watching: bool,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Refresh {
    until: Moment,
    reported: Vec<Primary>,
    left: usize,
    failure: Option<Error>,
}

/// What the client has learned from a Sentinel's reply.
pub(super) enum SentinelOutcome {
    Nothing,
    /// The primary is known, and has not changed.
    Primary,
    /// Another server has become the primary.
    Moved,
    /// A Sentinel contradicts the known primary, so all of them have to be queried.
    Conflict,
    Failed(Error),
}

impl Sentinels {
    pub(super) fn new(hosts: Vec<Host>) -> Self {
        let (known, unsubscribed) = (KnownPrimary::default(), Vec::new());
        Self { hosts, known, pending_refresh: None, unsubscribed, is_watching: false }
    }

    /// Marks the primary as suspect, so that the Sentinels are queried before the next connection.
    pub(super) fn mark_suspect(&mut self) {
        self.known.is_suspect = true;
    }

    /// Returns the primary's host, unless it is unknown or suspect.
    pub(super) fn primary(&self) -> Option<&Host> {
        let known = self.known.primary.as_ref().filter(|_| !self.known.is_suspect);
        known.map(|primary| &primary.host)
    }

    /// Returns the primary's name for error messages.
    pub(super) fn name(&self) -> Option<String> {
        self.known.primary.as_ref().map(ToString::to_string)
    }

    /// Queries all Sentinels, unless a round is in progress.
    pub(super) fn refresh(&mut self, discovery: &mut Discovery, deadline: Moment, now: Moment) {
        if self.pending_refresh.is_some() {
            return;
        }
        let is_known = self.known.primary.is_some();
        let until = if is_known { deadline.min(now + REFRESH_TIMEOUT) } else { deadline };
        let left = self.hosts.len();
        self.pending_refresh = Some(Refresh { until, reported: Vec::new(), left, failure: None });
        for host in &self.hosts {
            discovery.start(Query::Primary, host.clone(), until, now);
        }
        if !self.is_watching {
            self.is_watching = true;
            self.unsubscribed = self.hosts.iter().map(|host| (host.clone(), now)).collect();
        }
    }

    /// Handles the result of a query to one Sentinel.
    pub(super) fn handle_result(
        &mut self,
        query: Query,
        host: Host,
        result: Result<QueryResult>,
        now: Moment,
    ) -> SentinelOutcome {
        match (query, result) {
            (Query::Switches, Err(error)) => {
                log!(debug, "no messages come from {}: {error}", Name(&host));
                self.unsubscribed.push((host, now + RESUBSCRIBE_PAUSE));
                SentinelOutcome::Nothing
            }
            (Query::NewPrimary, Ok(QueryResult::Primary(primary))) => {
                if self.known.handle_announcement(primary, now) {
                    return SentinelOutcome::Moved;
                }
                if self.known.is_suspect {
                    SentinelOutcome::Conflict
                } else {
                    SentinelOutcome::Nothing
                }
            }
            (Query::Primary, result) => self.handle_reply(result, now),
            _ => SentinelOutcome::Nothing,
        }
    }

    fn handle_reply(&mut self, result: Result<QueryResult>, now: Moment) -> SentinelOutcome {
        let Some(pending_refresh) = &mut self.pending_refresh else {
            return SentinelOutcome::Nothing;
        };
        pending_refresh.left = pending_refresh.left.saturating_sub(1);
        match result {
            Ok(QueryResult::Primary(primary)) => {
                pending_refresh.reported.push(primary);
                pending_refresh.until = pending_refresh.until.min(now + STRAGGLER_WAIT);
            }
            // Prefer a Sentinel's refusal to the error that another one is unreachable.
            Err(error) if pending_refresh.failure.as_ref().is_none_or(Error::is_retryable) => {
                pending_refresh.failure = Some(error);
            }
            _ => {}
        }
        let has_majority = latest(&pending_refresh.reported)
            .is_some_and(|(_, agree)| agree > self.hosts.len() / 2);
        if has_majority || pending_refresh.left == 0 {
            self.finish_refresh(now)
        } else {
            SentinelOutcome::Nothing
        }
    }

    fn finish_refresh(&mut self, now: Moment) -> SentinelOutcome {
        let Some(Refresh { reported, failure, .. }) = self.pending_refresh.take() else {
            return SentinelOutcome::Nothing;
        };
        let silent = || Error::unavailable("no Sentinel answered in time");
        let moved = match (choose_primary(&reported), &self.known.primary) {
            (Some(result), _) => self.known.learn(result, now),
            (None, Some(_)) if failure.as_ref().is_none_or(Error::is_retryable) => {
                log!(debug, "no Sentinel answers, so the last known primary is used");
                false
            }
            (None, _) => return SentinelOutcome::Failed(failure.unwrap_or_else(silent)),
        };
        // Trust the primary until a connection to it fails again.
        self.known.is_suspect = false;
        if moved { SentinelOutcome::Moved } else { SentinelOutcome::Primary }
    }

    /// Restores missing subscriptions, and finishes a refresh whose deadline has passed.
    pub(super) fn wake(&mut self, discovery: &mut Discovery, now: Moment) -> SentinelOutcome {
        let (due, rest) =
            std::mem::take(&mut self.unsubscribed).into_iter().partition(|(_, at)| *at <= now);
        self.unsubscribed = rest;
        let due: Vec<(Host, Moment)> = due;
        for (host, _) in due {
            discovery.start(Query::Switches, host, now + std::time::Duration::from_secs(5), now);
        }
        match &self.pending_refresh {
            Some(pending_refresh) if pending_refresh.until <= now => self.finish_refresh(now),
            _ => SentinelOutcome::Nothing,
        }
    }

    pub(super) fn next(&self) -> Moment {
        let pending_refresh = self
            .pending_refresh
            .as_ref()
            .map_or(Moment::NEVER, |pending_refresh| pending_refresh.until);
        self.unsubscribed.iter().map(|(_, at)| *at).fold(pending_refresh, Moment::min)
    }
}
