//! Tracks the primary through its Sentinels. The client queries them before it connects, and
//! subscribes to their fail-over announcements.

use super::HAS_REPORTS;
use super::config::Config;
use super::discovery::{Discovery, Query, QueryResult};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::log;
use crate::base::url::Host;
use crate::protocol::redis::sentinel::{
    KnownPrimary, MAJORITY_LAG, Name, Primary, QUERIES_PER_ADDRESS, RECHECK_PAUSE, REFRESH_TIMEOUT,
    REPEAT_PAUSE, RESUBSCRIBE_PAUSE, STRAGGLER_WAIT, compare, group_names, several_groups,
};
use crate::protocol::redis::server_info;

/// A client's Sentinels, and the primary that they have named.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct Sentinels {
    hosts: Vec<Host>,
    /// Whether the URL names the group.
    is_group_named: bool,
    /// The URL's `min_other_sentinels`.
    min_others: u32,
    /// Whether the first round [compares](compare) all Sentinels, for `fencelock doctor`.
    compares_all: bool,
    known: KnownPrimary,
    /// The round of queries to all Sentinels, if one is in progress.
    pending_refresh: Option<Refresh>,
    /// The Sentinels without a subscription, and when to subscribe to each.
    unsubscribed: Vec<(Host, Moment)>,
    is_watching: bool,
    /// When to query all Sentinels again, as their last replies may be outdated.
    refresh_at: Moment,
    /// Set while the Sentinels contradict each other: when to warn of that, or `NEVER` once it is
    /// logged.
    conflict_warning_at: Option<Moment>,
}

/// A round of queries to all Sentinels.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Refresh {
    until: Moment,
    /// The primaries that trusted Sentinels have named.
    reported: Vec<Primary>,
    /// The answers of Sentinels that know too few others. They choose no primary.
    distrusted: Vec<(Host, Primary)>,
    /// The addresses to ask again, and when.
    repeats: Vec<(Host, Moment)>,
    /// How many answers are outstanding, including those to `repeats`.
    left: usize,
    failure: Option<Error>,
    /// All answers, if the round compares them.
    compared: Option<Vec<(Host, Result<Primary>)>>,
}

/// What the client has learned from a Sentinel's reply.
pub(super) enum SentinelOutcome {
    Nothing,
    /// The primary is known, and has not changed.
    Primary,
    /// Another server has become the primary.
    Moved,
    Failed(Error),
}

impl Sentinels {
    pub(super) fn new(config: &Config) -> Self {
        let (hosts, is_group_named) = (config.hosts().to_vec(), config.sentinel_group().is_some());
        let (known, unsubscribed) = (KnownPrimary::default(), Vec::new());
        let url = config.url.sentinel.as_ref();
        Self {
            hosts,
            is_group_named,
            min_others: url.map_or(0, |url| url.min_others),
            compares_all: url.is_some_and(|url| url.compares_all),
            known,
            pending_refresh: None,
            unsubscribed,
            is_watching: false,
            refresh_at: Moment::NEVER,
            conflict_warning_at: None,
        }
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

    /// Returns the name of the group that the client uses, once it has found a primary.
    pub(super) fn group(&self) -> Option<&str> {
        self.known.primary.as_ref().map(|primary| &*primary.group)
    }

    /// Returns the primary's name for error messages.
    pub(super) fn name(&self) -> Option<String> {
        self.known.primary.as_ref().map(ToString::to_string)
    }

    /// Returns the highest `down-after-milliseconds` of the Sentinels that named the primary.
    pub(super) fn down_after_ms(&self) -> Option<u64> {
        self.known.primary.as_ref()?.down_after_ms
    }

    /// Queries all Sentinels, unless a round is in progress.
    pub(super) fn refresh(&mut self, discovery: &mut Discovery, deadline: Moment, now: Moment) {
        if self.pending_refresh.is_some() {
            return;
        }
        self.refresh_at = Moment::NEVER;
        let is_known = self.known.primary.is_some();
        let is_comparison = HAS_REPORTS && self.compares_all && !is_known;
        let until = if is_comparison {
            // A silent Sentinel must not hide the result behind the caller's timeout.
            now + deadline.since(now) / 2
        } else if is_known {
            deadline.min(now + REFRESH_TIMEOUT)
        } else {
            deadline
        };
        let queries = if is_comparison { QUERIES_PER_ADDRESS } else { 1 };
        self.pending_refresh = Some(Refresh {
            until,
            reported: Vec::new(),
            distrusted: Vec::new(),
            repeats: Vec::new(),
            left: self.hosts.len() * queries,
            failure: None,
            compared: is_comparison.then(Vec::new),
        });
        for host in self.hosts.iter().flat_map(|host| std::iter::repeat_n(host, queries)) {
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
                self.handle_announcement(&host, primary, now)
            }
            (Query::Primary, Ok(QueryResult::Primary(primary))) => {
                self.handle_reply(host, Ok(primary), now)
            }
            (Query::Primary, Err(error)) => self.handle_reply(host, Err(error), now),
            _ => SentinelOutcome::Nothing,
        }
    }

    /// Handles the primary that one Sentinel names after an announcement. Only a newer epoch counts
    /// by itself. If the Sentinel contradicts the known primary otherwise, or is not trusted, all
    /// are asked.
    fn handle_announcement(
        &mut self,
        host: &Host,
        reported: Primary,
        now: Moment,
    ) -> SentinelOutcome {
        match &self.known.primary {
            Some(known) if known.group != reported.group => {}
            // Behind a shared address, the announcement may have come from another Sentinel.
            Some(_) if reported.check_trust(host, self.min_others).is_err() => {
                self.refresh_at = now;
            }
            Some(known) if known.epoch < reported.epoch => {
                let moved = self.known.learn(reported, now);
                return if moved { SentinelOutcome::Moved } else { SentinelOutcome::Nothing };
            }
            Some(known) if known.is_same(&reported) => {}
            Some(_) => self.refresh_at = now,
            // The first round decides, as another Sentinel may know more groups.
            None => {}
        }
        SentinelOutcome::Nothing
    }

    fn handle_reply(
        &mut self,
        host: Host,
        answer: Result<Primary>,
        now: Moment,
    ) -> SentinelOutcome {
        let needs_primary = self.primary().is_none();
        let Some(pending_refresh) = &mut self.pending_refresh else {
            return SentinelOutcome::Nothing;
        };
        pending_refresh.left = pending_refresh.left.saturating_sub(1);
        if HAS_REPORTS && let Some(compared) = &mut pending_refresh.compared {
            compared.push((host, answer));
            let is_complete = pending_refresh.left == 0;
            return if is_complete { self.finish_refresh(now) } else { SentinelOutcome::Nothing };
        }
        match answer {
            Ok(primary) if primary.check_trust(&host, self.min_others).is_err() => {
                let earlier = pending_refresh.distrusted.iter().filter(|(other, _)| *other == host);
                let may_repeat = earlier.count() + 1 < QUERIES_PER_ADDRESS;
                // The next connection to a shared address may reach a Sentinel that is trusted.
                if needs_primary && may_repeat && pending_refresh.reported.is_empty() {
                    pending_refresh.repeats.push((host.clone(), now + REPEAT_PAUSE));
                    pending_refresh.left += 1;
                }
                pending_refresh.distrusted.push((host, primary));
            }
            Ok(primary) => {
                let repeats = std::mem::take(&mut pending_refresh.repeats);
                pending_refresh.left = pending_refresh.left.saturating_sub(repeats.len());
                pending_refresh.reported.push(primary);
                pending_refresh.until = pending_refresh.until.min(now + STRAGGLER_WAIT);
            }
            // Prefer a Sentinel's refusal to the error that another one is unreachable.
            Err(error) if pending_refresh.failure.as_ref().is_none_or(Error::is_retryable) => {
                pending_refresh.failure = Some(error);
            }
            Err(_) => {}
        }
        let chosen = self.known.choose(&pending_refresh.reported);
        let has_majority = chosen.is_some_and(|(_, agree)| agree > self.hosts.len() / 2);
        // Until the group is certain, each Sentinel may report that there are several.
        let is_group_certain = self.is_group_named || self.known.primary.is_some();
        if has_majority && is_group_certain || pending_refresh.left == 0 {
            self.finish_refresh(now)
        } else {
            SentinelOutcome::Nothing
        }
    }

    fn finish_refresh(&mut self, now: Moment) -> SentinelOutcome {
        let Some(Refresh { mut reported, distrusted, mut failure, compared, .. }) =
            self.pending_refresh.take()
        else {
            return SentinelOutcome::Nothing;
        };
        if HAS_REPORTS && let Some(compared) = compared {
            if let Err(error) = compare(&self.hosts, &compared, self.min_others) {
                return SentinelOutcome::Failed(error);
            }
            reported.extend(compared.into_iter().filter_map(|(_, answer)| answer.ok()));
        }
        let silent = || Error::unavailable("no Sentinel answered in time");
        // A Sentinel that has lost one of two groups must not lead a new client to the other one.
        if let Some(several) =
            failure.clone().filter(|error| error.kind() == ErrorKind::InvalidArgument)
        {
            return SentinelOutcome::Failed(several);
        }
        let all: Vec<Primary> =
            reported.iter().chain(distrusted.iter().map(|(_, primary)| primary)).cloned().collect();
        if all.iter().any(|other| other.group != all[0].group) {
            return SentinelOutcome::Failed(several_groups(&group_names(&all)));
        }
        if let Some((host, primary)) = distrusted.first()
            && let Err(distrust) = primary.check_trust(host, self.min_others)
        {
            log!(debug, "{distrust}");
            // The distrust says more than the error that another Sentinel is unreachable.
            failure = failure.filter(|error| !error.is_retryable()).or(Some(distrust));
            let has_majority =
                self.known.choose(&reported).is_some_and(|(_, agree)| agree > self.hosts.len() / 2);
            // A Sentinel announces no primary when it finds the others, so it has to be asked.
            if !has_majority && (self.known.primary.is_some() || !reported.is_empty()) {
                self.refresh_at = self.refresh_at.min(now + RECHECK_PAUSE);
            }
        }
        let moved = match (self.known.choose(&reported), &self.known.primary) {
            (Some((chosen, agree)), _) => {
                self.warn_of_conflict(chosen, &reported, now);
                let trusted_from = self.known.trusts_from(chosen, agree > self.hosts.len() / 2);
                if now < trusted_from {
                    self.refresh_at = self.refresh_at.min(trusted_from);
                }
                // A fail-over needs a majority of the Sentinels, so the slowest one may delay it.
                let down_after_ms =
                    reported.iter().filter_map(|primary| primary.down_after_ms).max();
                now >= trusted_from
                    && self.known.learn(Primary { down_after_ms, ..chosen.clone() }, now)
            }
            (None, Some(_)) if failure.as_ref().is_none_or(Error::is_retryable) => {
                log!(debug, "no trusted Sentinel names a primary, so the last known one is used");
                false
            }
            (None, _) => return SentinelOutcome::Failed(failure.unwrap_or_else(silent)),
        };
        // Trust the primary until a connection to it fails again.
        self.known.is_suspect = false;
        if moved { SentinelOutcome::Moved } else { SentinelOutcome::Primary }
    }

    /// Warns once if Sentinels of the same epoch keep naming different primaries. They do so for a
    /// moment in any fail-over or reconfiguration.
    fn warn_of_conflict(&mut self, chosen: &Primary, reported: &[Primary], now: Moment) {
        let contradicts = |other: &&Primary| other.epoch == chosen.epoch && !other.is_same(chosen);
        let Some(other) = reported.iter().find(contradicts) else {
            self.conflict_warning_at = None;
            return;
        };
        let warning_at = self.conflict_warning_at.get_or_insert(now + MAJORITY_LAG);
        if now >= *warning_at {
            *warning_at = Moment::NEVER;
            log!(
                warn,
                "the Sentinels name different primaries of {}: {} and {}; configure them alike, and \
                 name only Sentinels of one deployment in the URL",
                chosen.group,
                server_info::Name(&chosen.host),
                server_info::Name(&other.host)
            );
        }
        self.refresh_at = self.refresh_at.min(*warning_at);
    }

    /// Restores missing subscriptions, and begins, continues or finishes a refresh that is due.
    pub(super) fn wake(&mut self, discovery: &mut Discovery, now: Moment) -> SentinelOutcome {
        let (due, rest) =
            std::mem::take(&mut self.unsubscribed).into_iter().partition(|(_, at)| *at <= now);
        self.unsubscribed = rest;
        let due: Vec<(Host, Moment)> = due;
        for (host, _) in due {
            discovery.start(Query::Switches, host, now + std::time::Duration::from_secs(5), now);
        }
        if self.refresh_at <= now {
            self.refresh(discovery, now + REFRESH_TIMEOUT, now);
        }
        let Some(Refresh { until, repeats, .. }) = &mut self.pending_refresh else {
            return SentinelOutcome::Nothing;
        };
        if *until <= now {
            return self.finish_refresh(now);
        }
        for (host, _) in repeats.extract_if(.., |(_, at)| *at <= now) {
            discovery.start(Query::Primary, host, *until, now);
        }
        SentinelOutcome::Nothing
    }

    pub(super) fn next(&self) -> Moment {
        let pending_refresh = self.pending_refresh.as_ref().map_or(self.refresh_at, |refresh| {
            refresh.repeats.iter().map(|(_, at)| *at).fold(refresh.until, Moment::min)
        });
        self.unsubscribed.iter().map(|(_, at)| *at).fold(pending_refresh, Moment::min)
    }
}

#[cfg(test)]
#[path = "sentinels_tests.rs"]
mod tests;
