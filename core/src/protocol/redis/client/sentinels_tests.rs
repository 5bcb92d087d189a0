//! Tests in simulated time which primary a client trusts, given the replies of three Sentinels.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::base::options::ClientOptions;
use crate::base::url::{self, Url};
use crate::protocol::redis::sentinel::choose_group;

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
    };
    choose_group(vec![primary], None)
}

fn names(port: u16, epoch: u64) -> Result<Primary> {
    in_group("m", port, epoch)
}

fn watches_nothing() -> Result<Primary> {
    choose_group(Vec::new(), Some("m"))
}

impl Client {
    fn new() -> Self {
        let Ok(Url::Redis(parsed)) = url::parse("redis://a:1,b:1,c:1") else { panic!() };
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
