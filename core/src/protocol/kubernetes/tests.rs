//! Tests of the parts that need no server.

use std::time::Duration;

use serde_json::json;

use super::api::{Call, Verb};
use super::denials::Readiness;
use super::errors::refusal;
use super::http::Parser;
use super::names::{is_object_name, object_name};
use super::record::{Record, format_time};
use super::server_clock::ServerClock;
use super::takeover::{Times, next_renew_time, wait};
use super::tidy::is_unused;
use crate::base::clock::Moment;

const STAMP: Duration = Duration::from_hours(500_000);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A Lease of 20 s that was renewed at [`STAMP`], and that a waiter joined a minute later.
fn record(holder: &str) -> Record {
    let renewal = json!({"f:spec": {"f:renewTime": {}}});
    let lease = json!({
        "metadata": {
            "name": "a", "uid": "u", "resourceVersion": "7",
            "creationTimestamp": format_time(STAMP),
            "annotations": {"waiter.fencelock/b": "10 second one", "waiter.fencelock/c": "9 "},
            "managedFields": [
                {"time": format_time(STAMP), "fieldsV1": renewal},
                {"time": format_time(STAMP + ms(60_000)), "fieldsV1": {"f:metadata": {}}},
            ],
        },
        "spec": {
            "holderIdentity": holder,
            "leaseDurationSeconds": 20,
            "renewTime": "2001-01-01T00:00:00.000000Z",
        },
    });
    Record::parse(&lease).unwrap()
}

#[test]
fn a_lease_is_parsed() {
    let record = record("fl1-a");
    let queue: Vec<_> = record.queue.iter().map(|place| (&*place.id, &*place.label)).collect();
    assert_eq!(queue, [("c", ""), ("b", "second one")]);
    assert_eq!((record.fence, record.stamp), (1_800_000_001_000_000, Some(STAMP)));
    assert!(record.is_held_by("a") && Record::parse(&json!({"kind": "Status"})).is_err());
}

#[test]
fn a_holder_ends_by_our_clock_or_by_the_stamp_but_never_by_its_renew_time() {
    let after = |unchanged, server| {
        let times = Times { unchanged: ms(unchanged), server: STAMP + ms(server) };
        wait(&record("other"), 0, times)
    };
    assert_eq!([after(0, 0), after(20_000, 0), after(20_400, 0)], [ms(20_400), ms(400), ms(0)]);
    assert_eq!([after(0, 29_000), after(0, 30_000)], [ms(1_000), ms(0)]);
}

#[test]
fn a_free_lock_is_left_to_those_ahead_for_a_while() {
    let times = Times { unchanged: ms(0), server: STAMP };
    assert_eq!([0, 1, 50].map(|ahead| wait(&record(""), ahead, times)), [0, 1_050, 3_500].map(ms));
}

#[test]
fn a_second_of_difference_in_the_server_time_changes_no_order() {
    let left = |ahead, server| {
        wait(&record("other"), ahead, Times { unchanged: ms(0), server: STAMP + ms(server) })
    };
    for ahead in 0..5 {
        assert!(left(ahead, 29_000) < left(ahead + 1, 30_000), "behind {ahead}");
    }
}

#[test]
fn each_renewal_is_in_a_later_whole_second() {
    assert_eq!(next_renew_time(ms(5_100), ms(5_900)), ms(6_900));
    assert_eq!(next_renew_time(ms(9_900), ms(5_200)), ms(10_200));
    assert_eq!(next_renew_time(ms(5_100), ms(8_300)), ms(8_300));
}

#[test]
fn a_lease_is_unused_an_hour_after_its_last_change_and_its_end() {
    let after = |holder, seconds: u64| is_unused(&record(holder), STAMP + ms(seconds * 1000));
    assert!(!after("", 3_660) && after("", 3_661));
    assert!(!after("other", 3_680) && after("other", 3_681));
}

#[test]
fn the_servers_time_is_never_overestimated() {
    let (mut clock, at) = (ServerClock::default(), |time| Moment::PAST + ms(time));
    clock.note(ms(50_000), at(0), at(10));
    clock.note(ms(50_000), at(500), at(510));
    assert_eq!(clock.at(at(1_010)), ms(50_980), "the first response gives the better bound");
    clock.note(ms(45_000), at(1_000), at(1_010));
    assert_eq!(clock.at(at(1_010)), ms(45_000), "the clock was set back");
}

#[test]
fn only_the_id_of_an_identity_says_who_holds_the_lock() {
    assert!(record("fl1-a_pod_1").is_held_by("a"));
    assert!(!record("fl1-ab_pod").is_held_by("a") && !record("pod_fl1-a").is_held_by("a"));
}

#[test]
fn releases_before_1_25_are_refused() {
    let passes = |version| super::version::check(version).is_ok();
    assert!(["v1.25.0", "v1.100.1+k3s1", "v2.0.0", "v0.0.0-master"].into_iter().all(passes));
    assert!(!["v1.24.17-gke.1", "v1.9.0", "1.24+"].into_iter().any(passes));
}

#[test]
fn a_server_that_always_denies_readyz_counts_as_starting_only_for_a_while() {
    let (mut readiness, at) =
        (Readiness::default(), |seconds: u64| Moment::PAST + ms(seconds * 1000));
    let verdicts = [0, 10, 20, 30, 100].map(|time| readiness.note_probe(403, at(time)));
    assert_eq!(verdicts, [true, true, false, false, true]);
    assert!(readiness.note_probe(500, at(200)) && !readiness.was_ready(at(200)));
    assert!(!readiness.note_probe(200, at(201)));
    assert_eq!([200, 201, 210].map(|sent| readiness.was_ready(at(sent))), [false, true, false]);
    readiness.note_outage(at(300));
    assert!(readiness.follows_outage(at(310)) && !readiness.follows_outage(at(320)));
}

#[test]
fn retry_after_leaves_a_renewal_two_more_tries() {
    let call = Call::new(Verb::Patch, "/", None);
    assert_eq!(
        [None, Some(ms(32_000))].map(|asked| call.pause(asked, Moment::PAST)),
        [ms(1_000), ms(32_000)]
    );
    let renewal = Call { renews: Some(ms(30_000)), ..call };
    assert_eq!(
        [2_000, 32_000].map(|asked| renewal.pause(Some(ms(asked)), Moment::PAST)),
        [2_000, 7_500].map(ms)
    );
}

#[test]
fn only_a_denial_by_rbac_advises_a_role() {
    for (message, advice) in [
        (r#"User "a" cannot get resource "leases" in API group"#, "kubectl create role"),
        ("exceeded quota: q, requested: count/leases", "ResourceQuota"),
        ("unable to create new content in namespace n because it is being terminated", "another"),
        ("ValidatingAdmissionPolicy 'p' denied request: you cannot do that", "admission rules"),
    ] {
        let error = refusal(403, &json!({"kind": "Status", "message": message})).to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn every_name_has_a_valid_lease_of_its_own() {
    assert_eq!(object_name("kube-scheduler.v2"), "kube-scheduler.v2");
    assert!(object_name("Report@2026-01-01:done").starts_with("report-2026-01-01-done-"));
    let (long, cut) = ("n".repeat(254), format!("{} b", "a".repeat(39)));
    let names = ["A", "a", "a:", "-a", "a..b", "é", "\0", "a/b", "..", &long, &cut];
    let objects: std::collections::BTreeSet<_> = names.map(object_name).into();
    assert!(objects.len() == names.len() && objects.iter().all(|name| is_object_name(name)));
}

/// Parses a response that arrives byte by byte.
fn parse(response: &str) -> crate::base::error::Result<(Option<Duration>, String)> {
    let (mut parser, mut head, mut body) = (Parser::default(), None, Vec::new());
    for byte in response.bytes() {
        parser.input.push(byte);
        if head.is_none() {
            head = parser.head()?;
        }
        while head.is_some() && !parser.has_ended() && parser.piece(&mut body)? {}
    }
    assert!(parser.has_ended() && parser.input.is_empty());
    Ok((head.unwrap().retry_after, String::from_utf8(body).unwrap()))
}

#[test]
fn responses_are_parsed_from_any_pieces() {
    let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    let whole = format!("{chunked}2\r\nab\r\n1\r\nc\r\n0\r\n\r\n");
    assert_eq!(parse(&whole).unwrap(), (None, "abc".to_owned()));
    let busy = "HTTP/1.1 429 Busy\r\nretry-after: 3\r\ncontent-length: 2\r\n\r\n{}";
    assert_eq!(parse(busy).unwrap(), (Some(ms(3_000)), "{}".to_owned()));
    for bad in [
        "-ERR unknown command\r\n".to_owned(),
        "HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n".to_owned(),
        format!("{chunked}ffffffffffffffff\r\n"),
        format!("{chunked}1\r\nabc"),
    ] {
        assert!(parse(&bad).is_err(), "{bad}");
    }
}
