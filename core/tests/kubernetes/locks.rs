//! The features of locks, and the Leases that they leave.

use std::time::Duration;

use fencelock::{Error, ErrorKind, Expiry, LockSettings};
use serde_json::json;

use crate::{HANG_LIMIT, TTL, backdate, connect, enqueue, eventually, fill_queue, lock, namespace};

#[test]
fn a_holder_excludes_others_and_fences_grow() {
    let namespace = namespace();
    let clients = [(); 2].map(|()| connect(&namespace.url()));
    for name in ["leader", "Orders: 17/é"] {
        let mut last = 0;
        for round in 0..4 {
            let lease = lock(&clients[round % 2], name).try_acquire().unwrap().unwrap();
            assert!(lock(&clients[1 - round % 2], name).try_acquire().unwrap().is_none());
            assert!(lease.fence() > last);
            last = lease.fence();
            lease.release().unwrap();
        }
        assert_eq!(namespace.holder(name), None);
    }
    assert_eq!(namespace.lease("leader")["metadata"]["name"], "leader");
}

#[test]
fn a_waiter_is_shown_and_gets_the_lock_at_its_release() {
    let namespace = namespace();
    let (one, other) = (connect(&namespace.url()), connect(&namespace.url()));
    let lease = lock(&one, "a").label("first").acquire().unwrap();
    let waiting = enqueue(&namespace, lock(&other, "a").label("second one"), 1);
    let seen = one.list("*", 10).unwrap().remove(0);
    let holder = seen.holder.unwrap();
    assert_eq!((&*seen.name, seen.waiters, &*holder.label), ("a", 1, "first"));
    assert_eq!((holder.fence, holder.ttl), (Some(lease.fence()), Some(TTL)));
    let waiter = one.waiters("a").unwrap().remove(0);
    assert_eq!(waiter.label, "second one");
    assert!(!namespace.lease("a").to_string().contains(&lease.owner_token()));
    lease.release().unwrap();
    let next = waiting.join().unwrap();
    assert!(next.fence() > lease.fence() && namespace.waiters("a").is_empty());
    assert_eq!(one.inspect("a").unwrap().holder.unwrap().id, waiter.id);
}

#[test]
fn a_job_with_a_short_keep_is_refused() {
    let client = fencelock::blocking::Client::lazy(
        "kubernetes+http://127.0.0.1:1/unused",
        fencelock::ClientOptions::new(),
    );
    let job = client.unwrap().lock("report").once_in(Duration::from_secs(5));
    assert_eq!(job.check().unwrap_err().kind(), ErrorKind::Unsupported);
}

#[test]
fn a_job_runs_once_and_an_election_has_a_leader() {
    let namespace = namespace();
    let clients = [(); 2].map(|()| connect(&namespace.url()));
    let run = |at: usize| {
        clients[at].once("report", "monday").ttl(TTL).run(|_| Ok::<_, Error>(at)).unwrap()
    };
    assert_eq!([run(0), run(1)], [Some(0), None]);
    let _leading = clients[0].election("leader").ttl(TTL).label("pod-0").campaign().unwrap();
    assert_eq!(clients[1].election("leader").leader().unwrap().unwrap().label, "pod-0");
}

#[test]
fn missing_features_are_refused_by_name() {
    let client = connect(&namespace().url());
    let fixed = LockSettings { expiry: Some(Expiry::After(TTL)), ..LockSettings::default() };
    for (name, lock) in [
        ("shared", client.lock("a").shared(true)),
        ("slots", client.lock("a").slots(2)),
        ("linger", client.lock("a").linger(Duration::from_millis(20))),
        ("min_replicas", client.lock("a").min_replicas(1)),
        ("fixed expiry", client.lock("a").settings(&fixed)),
    ] {
        let error = lock.try_acquire().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[test]
fn each_renewal_is_in_a_later_second_and_none_shortens_the_lease() {
    let namespace = namespace();
    let (one, other) = (connect(&namespace.url()), connect(&namespace.url()));
    let lease = lock(&one, "a").acquire().unwrap();
    let spec = || namespace.lease("a")["spec"].clone();
    let second = || spec()["renewTime"].as_str().unwrap()[..19].to_owned();
    for _ in 0..3 {
        let before = second();
        lease.renew().unwrap();
        assert!(second() > before);
    }
    let token = lease.owner_token();
    for (ttl, seconds) in [(TTL * 2, 7200), (TTL / 2, 7200)] {
        assert!(other.renew_by_token("a", &token, ttl, None).unwrap());
        assert_eq!(spec()["leaseDurationSeconds"], seconds);
    }
    assert!(connect(&namespace.url()).release_by_token("a", &token, None).unwrap());
    assert_eq!(namespace.holder("a"), None);
}

#[test]
fn the_identity_names_the_host_until_the_lease_is_detached() {
    let namespace = namespace();
    let client = connect(&namespace.url());
    let lease = lock(&client, "a").acquire().unwrap();
    let label = client.inspect("a").unwrap().holder.unwrap().label;
    let identity = namespace.holder("a").unwrap();
    let (id, host) = identity.split_once('_').unwrap();
    assert!(label.starts_with(&format!("{host} pid=")), "{identity}: {label}");
    lease.detach(None).unwrap();
    assert_eq!((&*namespace.holder("a").unwrap(), id.len()), (id, "fl1-".len() + 40));
}

#[test]
fn a_lease_is_adopted_once_and_its_queue_stays() {
    let namespace = namespace();
    let (one, other) = (connect(&namespace.url()), connect(&namespace.url()));
    let lease = lock(&one, "a").acquire().unwrap();
    let waiting = enqueue(&namespace, lock(&one, "a"), 1);
    let text = lease.detach(None).unwrap();
    let adopted = lock(&other, "a").adopt(&text).unwrap();
    assert!(adopted.fence() > lease.fence() && namespace.waiters("a").len() == 1);
    assert_eq!(lock(&one, "a").adopt(&text).unwrap_err().kind(), ErrorKind::Lost);
    adopted.release().unwrap();
    assert!(waiting.join().unwrap().fence() > adopted.fence());
}

#[test]
fn a_newcomer_takes_a_dead_holders_lock_by_the_servers_stamp() {
    let namespace = namespace();
    let dead = lock(&connect(&namespace.url()), "a").acquire().unwrap();
    // The holder's own time says nothing.
    namespace.patch("a", &json!({"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}}));
    let attempt = || lock(&connect(&namespace.url()), "a").try_acquire().unwrap();
    assert!(attempt().is_none());
    backdate(&namespace, "a");
    assert!(attempt().unwrap().fence() > dead.fence());
}

#[test]
fn an_empty_lease_from_a_chart_is_taken_and_gets_stamps() {
    let namespace = namespace();
    namespace.patch("a", &json!({}));
    let attempt = || lock(&connect(&namespace.url()), "a").try_acquire().unwrap();
    let dead = attempt().unwrap();
    assert!(attempt().is_none());
    backdate(&namespace, "a");
    assert!(attempt().unwrap().fence() > dead.fence());
}

#[test]
fn a_full_queue_is_cleared_of_dead_waiters() {
    let namespace = namespace();
    let client = connect(&namespace.url());
    let lease = lock(&client, "a").acquire().unwrap();
    let living = enqueue(&namespace, lock(&client, "a").label("living"), 1);
    fill_queue(&namespace, "a");
    let late = enqueue(&namespace, lock(&connect(&namespace.url()), "a").label("late"), 2);
    let labels = || client.waiters("a").unwrap().into_iter().map(|waiter| waiter.label);
    eventually("the living waiter is first again", || labels().eq(["living", "late"]));
    // The waiters drop their leases as their threads end.
    drop((living, late));
    lease.release().unwrap();
    eventually("both have had the lock", || namespace.waiters("a").is_empty());
}

#[test]
fn dead_waiters_are_passed() {
    let namespace = namespace();
    let client = connect(&namespace.url());
    lock(&client, "a").acquire().unwrap().release().unwrap();
    namespace.patch("a", &json!({"metadata": {"annotations": {"waiter.fencelock/dead": "1"}}}));
    let _lease = lock(&client, "a").acquire_timeout(HANG_LIMIT).unwrap();
    assert!(namespace.waiters("a").is_empty());
}

#[test]
fn a_client_that_creates_a_lease_deletes_the_unused_ones() {
    let namespace = namespace();
    let earlier = connect(&namespace.url());
    // Leases are listed by name, so the others have been judged when the last one is gone.
    let _held = lock(&earlier, "held").acquire().unwrap();
    for name in ["recent", "unused"] {
        lock(&earlier, name).acquire().unwrap().release().unwrap();
    }
    for name in ["held", "recent", "unused"] {
        namespace.patch(name, &json!({"metadata": {"labels": {"fencelock/tidy-after": "1"}}}));
    }
    let foreign = json!({"metadata": {"name": "foreign"}, "spec": {"leaseDurationSeconds": 1}});
    namespace.cluster.expect("POST", &namespace.path(""), &foreign);
    backdate(&namespace, "foreign");
    backdate(&namespace, "unused");
    let _new = lock(&connect(&namespace.url()), "new").acquire().unwrap();
    eventually("the unused Lease is gone", || namespace.lease("unused").is_null());
    let names: Vec<_> =
        namespace.leases().iter().map(|lease| lease["metadata"]["name"].clone()).collect();
    assert_eq!(names, ["foreign", "held", "new", "recent"]);
}

#[test]
fn locks_are_listed_across_pages() {
    let namespace = namespace();
    let client = connect(&namespace.url());
    let names = (0..105).map(|number| format!("lock-{number}"));
    let _held: Vec<_> = names.map(|name| lock(&client, &name).acquire().unwrap()).collect();
    assert_eq!(client.list("*", 1000).unwrap().len(), 105);
}
