//! Decides when to log that a server is unavailable, and that it is back: one line each, however
//! many requests fail in between.

use std::sync::Arc;
use std::time::Duration;

use super::waiter::is_outage;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::ids::ServerId;
use crate::base::log_record::LogRecord;
use crate::protocol::Response;

/// How long requests that were sent must keep failing to count as an outage. One broken connection
/// fails several requests at once, and their retries succeed.
const MIN_DURATION: Duration = Duration::from_secs(1);

/// The servers of one client whose last request has failed.
#[derive(Clone, Debug)]
pub(crate) struct Outages {
    /// The client's URL without its password.
    url: Arc<str>,
    failing: Vec<Outage>,
}

#[derive(Clone, Debug)]
struct Outage {
    /// A lock on the failing server. It also identifies that server's successor in a cluster.
    lock: Arc<str>,
    since: Moment,
    is_logged: bool,
    /// Whether the server has refused an acquire. A full server still renews and releases, so only
    /// an acquire shows that it is back.
    refuses_acquires: bool,
}

/// What a response says about its server.
pub(crate) struct Contact<'a> {
    error: Option<&'a Error>,
    is_acquire: bool,
    /// When the request was sent, if its failure is to count from then.
    pub(crate) sent: Option<Moment>,
}

impl<'a> Contact<'a> {
    /// `None` if the response says nothing about the server's availability.
    pub(crate) fn of(response: &'a Result<Response>, is_acquire: bool) -> Option<Self> {
        let error = match response {
            Ok(Response::Extended(each)) => each.first()?.1.as_ref().err(),
            // An error may be the replicas', and has its own report.
            Ok(Response::Replicated(each)) => each.first()?.1.as_ref().map(|_| None).ok()?,
            // A cancel may need no request.
            Ok(Response::Done | Response::Unsent) => return None,
            response => response.as_ref().err().filter(|error| !error.is_pause()),
        };
        error.is_none_or(is_outage).then_some(Self { error, is_acquire, sent: None })
    }
}

impl Outages {
    pub(crate) fn new(url: Arc<str>) -> Self {
        Self { url, failing: Vec::new() }
    }

    /// Whether [`note`](Self::note) would ignore this contact.
    pub(crate) fn ignores(&self, contact: &Contact<'_>) -> bool {
        contact.error.is_none() && self.failing.is_empty()
    }

    /// Notes a response about `lock`, and returns the line to log, if any. `server_of` returns the
    /// number of a lock's server.
    pub(crate) fn note(
        &mut self,
        lock: &str,
        contact: &Contact<'_>,
        server_of: impl Fn(&str) -> ServerId,
        now: Moment,
    ) -> Option<LogRecord> {
        let server = server_of(lock);
        let is_same_server = |outage: &Outage| server_of(&outage.lock) == server;
        let Some(error) = contact.error else {
            let is_over = |outage: &mut Outage| {
                is_same_server(outage) && (contact.is_acquire || !outage.refuses_acquires)
            };
            let logged = self.failing.extract_if(.., is_over).filter(|outage| outage.is_logged);
            if logged.count() == 0 {
                return None;
            }
            let others = self.failing.iter().filter(|other| !is_same_server(other));
            let text = match others.filter(|other| other.is_logged).count() {
                0 => format!("{} is available again", self.url),
                count => format!("a node of {} is back; not yet seen back: {count}", self.url),
            };
            // This is a warning, too, so that it reaches every log that has the first line.
            return Some(LogRecord::warning(text));
        };
        let at = self.failing.iter().position(is_same_server).unwrap_or_else(|| {
            let (lock, since) = (lock.into(), contact.sent.unwrap_or(now));
            self.failing.push(Outage { lock, since, is_logged: false, refuses_acquires: false });
            self.failing.len() - 1
        });
        let outage = &mut self.failing[at];
        if contact.is_acquire || !error.is_refusal() {
            outage.refuses_acquires = error.is_refusal();
        }
        // An error that is not ambiguous means that no connection could be opened.
        let is_certain = !error.is_ambiguous() || now.since(outage.since) >= MIN_DURATION;
        (is_certain && !std::mem::replace(&mut outage.is_logged, true)).then(|| {
            let cause = error.to_string().replacen(&*self.url, "the server", 1);
            LogRecord::warning(format!("{} is unavailable: {cause}", self.url))
        })
    }
}

#[cfg(test)]
#[expect(clippy::unnecessary_wraps, reason = "each helper makes a response or its failure")]
mod tests {
    use super::*;
    use crate::base::error::Redirect;
    use crate::base::token::Token;
    use crate::protocol::{Answer, Claim};

    const ACQUIRE: bool = true;

    /// A client whose locks are on the server that the length of their name gives.
    struct Log(Outages);

    impl Log {
        fn new() -> Self {
            Self(Outages::new("redis://h".into()))
        }

        fn note(
            &mut self,
            lock: &str,
            response: &Result<Response>,
            is_acquire: bool,
            ms: u64,
        ) -> String {
            let now = Moment::from_nanos(0) + Duration::from_millis(ms);
            let server_of = |lock: &str| ServerId(lock.len().try_into().unwrap());
            let contact = Contact::of(response, is_acquire);
            let line = contact.and_then(|contact| self.0.note(lock, &contact, server_of, now));
            line.map_or_else(String::new, |line| format!("{line:?}"))
        }
    }

    fn no_connection() -> Result<Response> {
        Err(Error::unavailable("connection refused"))
    }

    fn busy() -> Result<Response> {
        Ok(Response::Attempt(Answer::Busy { retry_at: Moment::NEVER }))
    }

    fn renewal(result: Result<Option<Moment>>) -> Result<Response> {
        let claim = Claim::new("a".into(), Token::from_bits(1), 1000, "".into());
        Ok(Response::Extended(vec![(Arc::new(claim), result)]))
    }

    #[test]
    fn each_outage_has_one_line_with_its_cause_and_one_at_its_end() {
        let mut log = Log::new();
        // A refused renewal also shows that the server is back.
        for back in [busy(), renewal(Ok(None))] {
            let first = log.note("a", &no_connection(), ACQUIRE, 0);
            assert!(first.contains("redis://h is unavailable: connection refused"), "{first}");
            assert_eq!(log.note("b", &no_connection(), ACQUIRE, 60_000), "");
            assert_eq!(log.note("a", &Ok(Response::Done), !ACQUIRE, 60_000), "");
            assert!(log.note("b", &back, !ACQUIRE, 60_000).contains("is available again"));
            assert_eq!(log.note("a", &back, !ACQUIRE, 60_000), "");
        }
    }

    #[test]
    fn lost_responses_are_an_outage_only_if_they_go_on_for_a_second() {
        let (mut log, lost) = (Log::new(), renewal(Err(Error::unavailable("cut").maybe_done())));
        assert_eq!(log.note("a", &lost, !ACQUIRE, 0), "");
        assert_eq!(log.note("a", &busy(), ACQUIRE, 10), "");
        assert_eq!(log.note("a", &lost, !ACQUIRE, 5000), "");
        assert_eq!(log.note("a", &lost, !ACQUIRE, 5999), "");
        assert!(log.note("a", &lost, !ACQUIRE, 6000).contains("is unavailable: cut"));
    }

    #[test]
    fn one_request_that_gets_no_response_for_a_second_is_an_outage() {
        let (lost, sent) = (Err(Error::unavailable("late").maybe_done()), Moment::from_nanos(0));
        let contact = Contact { sent: Some(sent), ..Contact::of(&lost, !ACQUIRE).unwrap() };
        let is_logged =
            |after| Log::new().0.note("a", &contact, |_| ServerId::ONLY, sent + after).is_some();
        assert_eq!([MIN_DURATION / 2, MIN_DURATION].map(is_logged), [false, true]);
    }

    #[test]
    fn a_healthy_node_does_not_end_the_outage_of_another() {
        let mut log = Log::new();
        assert_ne!(log.note("a", &no_connection(), ACQUIRE, 0), "");
        assert_eq!(log.note("aa", &busy(), ACQUIRE, 0), "");
        assert_eq!(log.note("a", &no_connection(), ACQUIRE, 0), "");
        assert_ne!(log.note("a", &busy(), ACQUIRE, 0), "");
    }

    #[test]
    fn a_cluster_is_available_again_only_with_its_last_node() {
        let mut log = Log::new();
        for lock in ["a", "aa"] {
            assert_ne!(log.note(lock, &no_connection(), ACQUIRE, 0), "");
        }
        assert!(log.note("a", &busy(), ACQUIRE, 0).contains("a node of redis://h is back"));
        assert!(log.note("aa", &busy(), ACQUIRE, 0).contains("redis://h is available again"));
    }

    #[test]
    fn renewals_do_not_end_the_outage_of_a_server_that_refuses_acquires() {
        let (mut log, full) = (Log::new(), Err(Error::unavailable("OOM").refused()));
        assert_eq!(log.note("a", &full, ACQUIRE, 0), "");
        assert_eq!(log.note("a", &renewal(Ok(None)), !ACQUIRE, 500), "");
        assert!(log.note("a", &full, ACQUIRE, 1000).contains("OOM"));
        assert_eq!(log.note("a", &renewal(Ok(None)), !ACQUIRE, 1500), "");
        assert_ne!(log.note("a", &busy(), ACQUIRE, 2000), "");
    }

    #[test]
    fn a_moving_slot_or_a_closed_client_is_no_outage() {
        let moving = Error::unavailable("TRYAGAIN").with_redirect(Redirect::Split);
        for error in [moving, Error::closed()] {
            assert_eq!(Log::new().note("a", &Err(error), ACQUIRE, 0), "");
        }
    }
}
