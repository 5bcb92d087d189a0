//! Tests in simulated time which primary a client trusts, given the replies of three Sentinels.

use std::sync::Arc;
use std::time::Duration;

use super::super::discovery::DiscoveryEvent;
use super::*;
use crate::base::options::ClientOptions;
use crate::base::url::{self, Url};
use crate::protocol::redis::sentinel::choose_group;
use crate::protocol::{Address, Dial};

struct Client {
    sentinels: Sentinels,
    discovery: Discovery,
}

fn at(seconds: u64) -> Moment {
    Moment::from_nanos(1) + Duration::from_secs(seconds)
}

fn in_group(group: &str, port: u16, epoch: u64) -> Result<Primary> {
    let primary = Primary {
        host: ("h".to_owned(), port),
        group: group.to_owned(),
        epoch,
        down_after_ms: None,
        quorum: 2,
        other_sentinels: 2,
    };
    choose_group(vec![primary], None)
}

fn names(port: u16, epoch: u64) -> Result<Primary> {
    in_group("m", port, epoch)
}

/// The answer of a Sentinel that knows no other one.
fn lone(port: u16, epoch: u64) -> Result<Primary> {
    names(port, epoch).map(|primary| Primary { other_sentinels: 0, ..primary })
}

fn watches_nothing() -> Result<Primary> {
    choose_group(Vec::new(), Some("m"))
}

impl Client {
    fn new() -> Self {
        Self::with_url("redis://a:1,b:1,c:1")
    }

    fn with_url(url: &str) -> Self {
        let Ok(Url::Redis(parsed)) = url::parse(url) else { panic!() };
        let config = Config::new(parsed, &ClientOptions::new(), "c".to_owned(), |_, _| Ok(vec![]));
        let (sentinels, discovery) = (Sentinels::new(&config), Discovery::new(Arc::new(config)));
        Self { sentinels, discovery }
    }

    /// A client that has seen a fail-over from port 1 to port 2 at second 100.
    fn after_fail_over() -> Self {
        let mut client = Self::new();
        client.ask([names(1, 0), names(1, 0), names(1, 0)], 0);
        assert!(matches!(client.announce(names(2, 1), 100), SentinelOutcome::Moved));
        client
    }

    fn report(&mut self, query: Query, reply: Result<Primary>, second: u64) -> SentinelOutcome {
        let result = reply.map(QueryResult::Primary);
        self.sentinels.handle_result(query, Host::default(), result, at(second))
    }

    fn announce(&mut self, reply: Result<Primary>, second: u64) -> SentinelOutcome {
        self.report(Query::NewPrimary, reply, second)
    }

    /// Runs a round, and returns its outcome.
    fn ask(&mut self, replies: [Result<Primary>; 3], second: u64) -> SentinelOutcome {
        self.sentinels.refresh(&mut self.discovery, at(second + 5), at(second));
        self.sentinels.wake(&mut self.discovery, at(second));
        let outcomes = replies.map(|reply| self.report(Query::Primary, reply, second));
        outcomes.into_iter().find(|outcome| !matches!(outcome, SentinelOutcome::Nothing)).unwrap()
    }

    /// Runs a round in which `answer` replies to each query that is sent, by the Sentinel's name.
    fn serve(
        &mut self,
        second: u64,
        mut answer: impl FnMut(&str) -> Option<Result<Primary>>,
    ) -> SentinelOutcome {
        let mut now = at(second);
        // Without subscriptions, each connection is a query.
        self.sentinels.is_watching = true;
        self.discovery.events.clear();
        self.sentinels.refresh(&mut self.discovery, at(second + 5), now);
        for _ in 0..100 {
            let outcome = if let Some(event) = self.discovery.events.pop_front() {
                let DiscoveryEvent::Connect(_, Dial { to: Address::Host(host), .. }) = event else {
                    panic!("{event:?}")
                };
                let Some(reply) = answer(&host.0) else { continue };
                let result = reply.map(QueryResult::Primary);
                self.sentinels.handle_result(Query::Primary, host, result, now)
            } else {
                now = self.sentinels.next();
                assert!(now < at(second + 5), "the round lasts until the caller's deadline");
                self.sentinels.wake(&mut self.discovery, now)
            };
            if !matches!(outcome, SentinelOutcome::Nothing) {
                return outcome;
            }
        }
        panic!("the round does not end")
    }

    fn port(&self) -> Option<u16> {
        self.sentinels.primary().map(|host| host.1)
    }
}

#[test]
fn a_majority_with_a_lower_epoch_is_followed_once_it_cannot_just_lag() {
    let mut client = Client::after_fail_over();
    client.ask([names(3, 0), names(3, 0), names(3, 0)], 101);
    assert_eq!((client.port(), client.sentinels.next()), (Some(2), at(105)));
    let outcome = client.ask([names(3, 0), names(3, 0), names(3, 0)], 105);
    assert!(matches!(outcome, SentinelOutcome::Moved));
    assert_eq!((client.port(), client.sentinels.next()), (Some(3), Moment::NEVER));
}

#[test]
fn a_minority_with_a_lower_epoch_is_ignored_for_a_minute() {
    let mut client = Client::after_fail_over();
    let down = || Err(Error::unavailable("down"));
    client.ask([names(1, 0), down(), down()], 159);
    assert_eq!(client.port(), Some(2));
    client.ask([names(1, 0), down(), down()], 160);
    assert_eq!(client.port(), Some(1));
}

#[test]
fn an_announcement_without_a_newer_epoch_has_all_sentinels_asked() {
    let mut client = Client::after_fail_over();
    client.announce(names(2, 1), 200);
    assert_eq!(client.sentinels.next(), Moment::NEVER);
    client.announce(names(3, 0), 200);
    assert_eq!((client.port(), client.sentinels.next()), (Some(2), at(200)));
}

#[test]
fn an_announcement_during_a_round_causes_another_round() {
    let mut client = Client::after_fail_over();
    client.sentinels.refresh(&mut client.discovery, at(205), at(200));
    client.announce(names(3, 0), 200);
    client.ask([names(2, 1), names(2, 1), names(3, 0)], 200);
    assert_eq!(client.sentinels.next(), at(200));
}

#[test]
fn the_primary_stays_while_the_sentinels_watch_nothing() {
    let mut client = Client::after_fail_over();
    client.sentinels.mark_suspect();
    client.ask([watches_nothing(), watches_nothing(), watches_nothing()], 200);
    assert_eq!(client.port(), Some(2));
}

#[test]
fn a_new_client_without_a_group_refuses_if_any_sentinel_knows_another_one() {
    for last in [Err(several_groups("m, other")), in_group("m", 1, 0)] {
        let mut client = Client::new();
        client.announce(in_group("other", 9, 0), 0);
        let outcome = client.ask([in_group("other", 9, 0), in_group("other", 9, 0), last], 0);
        let SentinelOutcome::Failed(error) = outcome else { panic!("it chose a group") };
        assert!(error.to_string().contains("several primaries: m, other"), "{error}");
        assert_eq!(client.port(), None);
    }
}

#[test]
fn sentinels_with_different_settings_agree_and_the_slowest_counts() {
    let mut client = Client::new();
    let with_setting =
        |ms| names(1, 0).map(|primary| Primary { down_after_ms: Some(ms), ..primary });
    client.ask([9, 30, 5].map(with_setting), 0);
    client.announce(with_setting(9), 0);
    assert_eq!(
        (client.sentinels.down_after_ms(), client.sentinels.next()),
        (Some(30), Moment::NEVER)
    );
}

#[test]
fn sentinels_that_disagree_are_asked_once_more() {
    let mut client = Client::new();
    client.ask([names(1, 0), names(2, 0), names(1, 0)], 0);
    assert_eq!((client.port(), client.sentinels.next()), (Some(1), at(5)));
    client.ask([names(1, 0), names(2, 0), names(1, 0)], 5);
    assert_eq!(client.sentinels.next(), Moment::NEVER);
}

#[track_caller]
fn assert_failure(outcome: SentinelOutcome, kind: ErrorKind, words: &[&str]) {
    let SentinelOutcome::Failed(error) = outcome else { panic!("it chose a primary") };
    assert_eq!(error.kind(), kind, "{error}");
    assert!(words.iter().all(|word| error.to_string().contains(word)), "{error}");
}

#[test]
fn a_lone_sentinel_is_named_in_the_error_and_not_followed() {
    let outcome = Client::new().serve(0, |sentinel| {
        Some(if sentinel == "a" { lone(9, 0) } else { Err(Error::unavailable("down")) })
    });
    let words = ["the Sentinel a:1 is not trusted", "h:9", "quorum of 2", "SENTINEL MONITOR"];
    assert_failure(outcome, ErrorKind::Unavailable, &words);
}

#[test]
fn a_lone_sentinel_does_not_win_by_its_epoch() {
    let mut client = Client::new();
    client.ask([lone(9, 7), names(1, 0), names(1, 0)], 0);
    assert_eq!((client.port(), client.sentinels.next()), (Some(1), Moment::NEVER));
    client.announce(lone(9, 7), 1);
    assert_eq!((client.port(), client.sentinels.next()), (Some(1), at(1)));
}

#[test]
fn a_shared_address_is_asked_again_before_the_last_primary_is_used() {
    let mut client = Client::with_url("redis://service:1?master=m");
    client.serve(0, |_| Some(names(1, 0)));
    // The primary's pod has restarted alone, and the others have replaced it.
    client.sentinels.mark_suspect();
    let mut answers = [lone(1, 0), lone(1, 0), names(2, 1)].into_iter();
    client.serve(10, |_| answers.next());
    assert_eq!(client.port(), Some(2));
}

#[test]
fn reconfigured_sentinels_are_followed_once_they_know_each_other() {
    let mut client = Client::after_fail_over();
    client.ask([lone(3, 0), lone(3, 0), lone(3, 0)], 200);
    assert_eq!((client.port(), client.sentinels.next()), (Some(2), at(201)));
    client.ask([names(3, 0), names(3, 0), names(3, 0)], 201);
    assert_eq!((client.port(), client.sentinels.next()), (Some(3), Moment::NEVER));
}

#[test]
fn the_primary_stays_while_no_sentinel_is_trusted() {
    let mut client = Client::after_fail_over();
    client.sentinels.mark_suspect();
    client.serve(200, |_| Some(lone(9, 7)));
    assert_eq!(client.port(), Some(2));
}

#[test]
fn the_url_can_demand_more_sentinels_than_the_quorum() {
    let serve = |count: u32| {
        let url = format!("redis://a:1?min_other_sentinels={count}");
        Client::with_url(&url).serve(0, |_| Some(names(1, 0)))
    };
    assert!(matches!(serve(2), SentinelOutcome::Primary));
    assert_failure(serve(3), ErrorKind::Unavailable, &["a:1", "min_other_sentinels=3"]);
}

#[test]
fn a_comparison_hears_the_sentinels_beyond_the_majority() {
    let with_last = |last: Option<Result<Primary>>| {
        let mut client = Client::with_url("redis://a:1,b:1,c:1?master=m&_compare_sentinels");
        client.serve(0, |sentinel| if sentinel == "c" { last.clone() } else { Some(names(1, 0)) })
    };
    assert!(matches!(with_last(Some(names(1, 1))), SentinelOutcome::Primary));
    let claims = ["different primaries", "a:1 says h:1", "c:1 says h:2"];
    assert_failure(with_last(Some(names(2, 0))), ErrorKind::Unsupported, &claims);
    assert_failure(with_last(Some(lone(1, 0))), ErrorKind::Unsupported, &["c:1 is not trusted"]);
    assert_failure(with_last(None), ErrorKind::Unavailable, &["c:1 can't be compared"]);
}
