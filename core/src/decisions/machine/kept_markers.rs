//! Remembers the latest done marker of each of the client's jobs, and restores it on a server that has
//! lost it. A restart would otherwise repeat the job.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{Machine, ReplyTo, Request, Response};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::base::ids::LeaseId;
use crate::base::recovery_pause::RETURN_INTERVAL;
use crate::base::token::Token;
use crate::decisions::done_markers::job_of_marker;
use crate::protocol::Claim;

/// For how many jobs a marker is kept. Beyond that, the job that has finished first is forgotten.
const MAX_JOBS: usize = 1000;
/// The longest delay between two tries in an outage, which still lets the client return within a pause.
const MAX_OUTAGE_DELAY: Duration = Duration::from_millis(500);
/// The longest delay while the server refuses the client's login.
const MAX_DENIED_DELAY: Duration = Duration::from_secs(10);

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(super) struct KeptMarkers {
    /// The markers in the order in which they were written.
    all: VecDeque<KeptMarker>,
    /// When the suspect markers are sent to their server.
    pub(super) due: Moment,
    /// Since when the tries have failed, and the earliest time for the next one.
    backoff: Option<(Moment, Moment)>,
}

#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct KeptMarker {
    claim: Arc<Claim>,
    /// Whether the server may have lost the marker, and has not been asked since.
    is_suspect: bool,
}

impl Default for KeptMarkers {
    fn default() -> Self {
        Self { all: VecDeque::new(), due: Moment::NEVER, backoff: None }
    }
}

impl KeptMarkers {
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    fn add(&mut self, claim: Arc<Claim>) {
        let job = job_of_marker(&claim.name);
        self.all.retain(|earlier| job_of_marker(&earlier.claim.name) != job);
        if self.all.len() == MAX_JOBS {
            self.all.pop_front();
        }
        self.all.push_back(KeptMarker { claim, is_suspect: false });
    }

    /// Forgets a marker that has expired, or that was replaced or removed on purpose.
    pub(super) fn forget(&mut self, token: Token) {
        self.all.retain(|marker| marker.claim.token != token);
    }

    /// Has the markers that match `is_affected` confirmed at `at`, as their server may have lost them.
    pub(super) fn suspect(&mut self, is_affected: impl Fn(&str) -> bool, at: Moment) {
        // A server that ends each connection with its refusal would otherwise be asked at once.
        let at = self.backoff.map_or(at, |(_, earliest)| at.max(earliest));
        for marker in self.all.iter_mut().filter(|marker| is_affected(&marker.claim.name)) {
            marker.is_suspect = true;
            self.due = self.due.min(at);
        }
    }

    fn take_suspects(&mut self) -> Vec<Arc<Claim>> {
        self.due = Moment::NEVER;
        let take = |marker: &mut KeptMarker| {
            std::mem::take(&mut marker.is_suspect).then(|| marker.claim.clone())
        };
        self.all.iter_mut().filter_map(take).collect()
    }
}

impl Machine {
    /// Keeps a marker that the server has just stored, if the client makes a recovery pause.
    pub(super) fn keep_marker(&mut self, marker: LeaseId) {
        let claim = self.leases.claim_and_expiry(marker).map(|(claim, _)| claim);
        if let Some(claim) = claim.filter(|claim| claim.grant.is_some()) {
            self.kept_markers.add(claim);
        }
    }

    /// Asks the server for the suspect markers, which it restores in a recovery pause. The request
    /// also makes an idle client reconnect.
    pub(super) fn confirm_markers(&mut self) {
        let claims = self.kept_markers.take_suspects();
        if !claims.is_empty() && !self.is_closing() {
            let deadline = self.now + self.response_timeout;
            self.send_request(ReplyTo::KeptMarkers, Request::Extend { claims }, deadline);
        }
    }

    pub(super) fn handle_markers_response(&mut self, response: Result<Response>) {
        // A renewal reports its errors for each claim.
        let Ok(Response::Extended(each)) = response else { return };
        let mut failed = rustc_hash::FxHashSet::default();
        let mut max_delay = MAX_OUTAGE_DELAY;
        for (claim, result) in &each {
            match result {
                Ok(None) => self.kept_markers.forget(claim.token),
                Err(error) if error.is_retryable() => {
                    failed.insert(&*claim.name);
                    if error.kind() == ErrorKind::Denied {
                        max_delay = MAX_DENIED_DELAY;
                    }
                }
                // After a permanent error, the marker is kept for the next connection.
                Ok(Some(_)) | Err(_) => {}
            }
        }
        let (markers, now) = (&mut self.kept_markers, self.now);
        if failed.is_empty() {
            // The response comes in parts, of which an earlier one may have failed.
            markers.backoff.take_if(|_| markers.due == Moment::NEVER);
            return;
        }
        let since = markers.backoff.map_or(now, |(since, _)| since);
        let at = now + (now.since(since) / 8).clamp(RETURN_INTERVAL, max_delay);
        markers.backoff = Some((since, at));
        if markers.due < at {
            markers.due = at;
        }
        markers.suspect(|name| failed.contains(name), at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_after(written: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut markers = KeptMarkers::default();
        let token = Token::parse(b"fl1-AAAAAAAAAAAAAAAAAAAAAA").unwrap();
        for name in written {
            markers.add(Arc::new(Claim::new(name.into(), token, 1000, "".into())));
        }
        markers.suspect(|_| true, Moment::PAST);
        markers.take_suspects().iter().map(|claim| claim.name.to_string()).collect()
    }

    #[test]
    fn a_frequent_job_does_not_displace_a_rare_one() {
        let rare = ["invoices@2027-01:done", "a@b:every:done", "a@c:every:done"].map(String::from);
        let frequent = (0..=2 * MAX_JOBS).map(|tick| format!("ping@{tick}:done"));
        let kept = names_after(rare.clone().into_iter().chain(frequent));
        assert_eq!(kept, [&rare[..], &[format!("ping@{}:done", 2 * MAX_JOBS)]].concat());
    }

    #[test]
    fn the_oldest_job_is_forgotten_at_the_limit() {
        let kept = names_after((0..=MAX_JOBS).map(|job| format!("{job}@1:done")));
        assert_eq!((kept.len(), &*kept[0]), (MAX_JOBS, "1@1:done"));
    }
}
