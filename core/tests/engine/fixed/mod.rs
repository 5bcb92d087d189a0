//! Locks with a fixed expiry on Redis, by both clients.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod faults;
mod other_backends;
mod permits;
mod releases;
mod retries;

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use fencelock::TokenAction::{Add, AtLeast, Check, Release, ReleaseHolder, Replace, Set};
use fencelock::{ErrorKind, Expiry, LockSettings};

use crate::common::{FAILING_WAIT, HANG_LIMIT, Stage, assert_needs_no_heartbeat, eventually};
use crate::either::{Client, Kind, Lease, Pending, on_both_clients};
use crate::proxy::{self, Action};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const WAIT: Option<Duration> = Some(HANG_LIMIT);

fn fixed(time: Duration) -> LockSettings {
    LockSettings { expiry: Some(Expiry::After(time)), ..LockSettings::default() }
}

fn endless() -> LockSettings {
    LockSettings { expiry: Some(Expiry::Never), ..LockSettings::default() }
}

fn with_token(token: &str, settings: LockSettings) -> LockSettings {
    LockSettings { token: Some(token.as_bytes().into()), ..settings }
}

fn set(time: Duration) -> fencelock::TokenAction {
    Set(Expiry::After(time))
}

/// Acquires a free lock, abandons the lease, and returns its owner token.
fn take(client: &Client, name: &str, settings: &LockSettings) -> String {
    client.try_acquire(name, settings).unwrap().unwrap().abandon()
}

/// A time in whole minutes, rounded up.
fn minutes(time: Duration) -> u64 {
    time.as_secs().div_ceil(60)
}

/// How many minutes the server still keeps a lock.
fn minutes_left(client: &Client, name: &str) -> u64 {
    minutes(client.inspect(name).holders[0].remaining.unwrap())
}

/// Starts an acquire, and returns once the queue has `place` waiters.
fn queue(client: &Client, name: &str, settings: &LockSettings, place: u64) -> Pending {
    let pending = client.begin(&[name], settings, WAIT).unwrap();
    eventually("the waiter is in the queue", || client.inspect(name).waiters == place);
    pending
}

fn finish(pending: Pending) -> Lease {
    pending.finish().unwrap().unwrap()
}

on_both_clients!(a_free_lock_takes_one_request_and_outlasts_its_client);
fn a_free_lock_takes_one_request_and_outlasts_its_client(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    take(&client, "loads the script", &fixed(HOUR));
    let before = stage.script_calls();
    let settings = LockSettings { label: Some("report".into()), ..fixed(100 * HOUR) };
    let lease = client.acquire("a", &settings).unwrap();
    assert_eq!(stage.script_calls() - before, 1);
    assert_eq!(minutes(lease.remaining()), 99 * 60, "the drift is 1 %");
    let (fence, token) = (lease.fence(), lease.abandon());
    let holder = client.inspect("a").holder.unwrap();
    assert_eq!((holder.fence, holder.foreign, &*holder.label), (Some(fence), false, "report"));
    client.close();
    assert_eq!(stage.query::<String>("GET a"), token);
    assert!(stage.query::<u64>("TTL a") > 99 * 3600);
    assert!(stage.query::<u64>("TTL {a}:fl:f") > 100 * 3600, "the record outlasts the lock");
}

on_both_clients!(a_lingering_lock_does_not_change_a_fixed_one);
fn a_lingering_lock_does_not_change_a_fixed_one(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let lingers = LockSettings { linger: Some(SECOND), ..LockSettings::default() };
    let _held = client.acquire("other", &lingers).unwrap();
    take(&client, "a", &with_token("mine", endless()));
    assert_eq!((stage.query::<String>("GET a"), stage.query::<i64>("TTL a")), ("mine".into(), -1));
}

on_both_clients!(a_token_sets_adds_shortens_and_removes_the_expiry);
fn a_token_sets_adds_shortens_and_removes_the_expiry(kind: Kind) {
    let stage = Stage::new();
    let (client, other) =
        (kind.connect(&stage.url()).unwrap(), kind.connect(&stage.url()).unwrap());
    let token = take(&client, "a", &fixed(MINUTE));
    let steps =
        [(set(10 * MINUTE), 10), (Add(600_000), 20), (Add(-300_000), 15), (set(2 * MINUTE), 2)];
    let more = [(Add(-600_000), 2), (Replace(MINUTE), 1), (Check, 1), (AtLeast(MINUTE * 3), 3)];
    for (action, expected) in steps.into_iter().chain(more) {
        let valid = other.act("a", &token, action).unwrap().unwrap();
        assert!(client.try_acquire("a", &LockSettings::default()).unwrap().is_none());
        assert_eq!(
            (minutes(valid), minutes_left(&client, "a")),
            (expected, expected),
            "{action:?}"
        );
        assert_eq!(other.act("a", "another token", set(HOUR)).unwrap(), None);
    }
    for action in [Set(Expiry::Never), Add(1000), Replace(MINUTE), Check] {
        assert_eq!(other.act("a", &token, action).unwrap(), Some(Duration::MAX));
    }
    assert!(other.act("a", &token, AtLeast(MINUTE)).unwrap().is_some());
    assert!(client.try_acquire("a", &LockSettings::default()).unwrap().is_none());
    assert_eq!(stage.query::<i64>("PTTL a"), -1);
    other.act("a", &token, set(MINUTE)).unwrap();
    let waiter = queue(&client, "a", &LockSettings::default(), 1);
    assert_eq!(other.act("a", &token, set(Duration::ZERO)).unwrap(), Some(Duration::ZERO));
    let next = finish(waiter);
    for action in [Check, Release, set(HOUR), Add(1)] {
        assert_eq!(other.act("a", &token, action).unwrap(), None, "{action:?}");
    }
    next.release().unwrap();
}

on_both_clients!(contenders_never_shorten_a_fixed_expiry);
fn contenders_never_shorten_a_fixed_expiry(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let contend = || {
        for shared in [false, true] {
            let settings = LockSettings { shared, ..LockSettings::default() };
            assert!(client.try_acquire("a", &settings).unwrap().is_none(), "[broken promise]");
            let waiter = client.begin(&["a"], &settings, Some(FAILING_WAIT)).unwrap();
            assert_eq!(waiter.finish().err().unwrap().kind(), ErrorKind::AcquireTimeout);
        }
    };
    for settings in [fixed(5 * MINUTE), with_token("job", fixed(5 * MINUTE)), endless()] {
        let token = take(&client, "a", &settings);
        let was_endless = stage.query::<i64>("PTTL a") == -1;
        contend();
        assert_eq!(stage.query::<i64>("PTTL a") == -1, was_endless, "[broken promise]");
        // This is how redis-py extends a lock.
        stage.query::<()>("PEXPIRE a 3600000");
        contend();
        assert!(stage.query::<i64>("TTL a") > 3000, "[broken promise] the expiry was cut");
        client.act("a", &token, Release).unwrap().unwrap();
    }
}

on_both_clients!(parallel_additions_all_count);
fn parallel_additions_all_count(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let token = take(&client, "a", &fixed(MINUTE));
    thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| (0..5).for_each(|_| drop(client.act("a", &token, Add(60_000)))));
        }
    });
    assert_eq!(minutes_left(&client, "a"), 41);
}

on_both_clients!(a_token_acts_on_a_lease_and_on_a_lock_of_another_library);
fn a_token_acts_on_a_lease_and_on_a_lock_of_another_library(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let lease = take(&client, "a", &LockSettings { renew: Some(false), ..LockSettings::default() });
    stage.query::<()>("SET b theirs PX 10000");
    for (name, token) in [("a", &*lease), ("b", "theirs")] {
        assert!(client.act(name, token, set(48 * HOUR)).unwrap().is_some());
        assert!(client.try_acquire(name, &LockSettings::default()).unwrap().is_none());
        assert_eq!(minutes_left(&client, name), 48 * 60);
        assert!(client.act(name, token, Release).unwrap().is_some());
        assert!(stage.is_clean(name));
    }
}

on_both_clients!(a_waiter_gets_a_short_offer_and_the_expiry_counts_from_its_claim);
fn a_waiter_gets_a_short_offer_and_the_expiry_counts_from_its_claim(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let first = client.acquire("a", &LockSettings::default()).unwrap();
    let waiter = queue(&client, "a", &with_token("job 17", endless()), 1);
    let fence = first.fence();
    first.release().unwrap();
    let offer = waiter.grant().unwrap().unwrap();
    assert!((1..=10_000).contains(&stage.query::<i64>("PTTL a")));
    assert!(!offer.accept());
    let (lease, calls) = stage.count_script_calls(|| finish(offer.resume()));
    assert_eq!(calls, 1);
    assert!(lease.fence() > fence);
    assert_eq!(lease.abandon(), "job 17");
    assert_eq!(
        (stage.query::<String>("GET a"), stage.query::<i64>("PTTL a")),
        ("job 17".into(), -1)
    );
    let operator = fencelock::blocking::Client::connect(&stage.url()).unwrap();
    assert!(operator.force_release("a").unwrap(), "a token with a space is not taken for data");
}

on_both_clients!(a_lapsed_offer_passes_on_and_its_caller_returns_to_its_place);
fn a_lapsed_offer_passes_on_and_its_caller_returns_to_its_place(kind: Kind) {
    let stage = Stage::new();
    let (client, plain) = (kind.connect(&stage.url()).unwrap(), LockSettings::default());
    let first = client.acquire("a", &plain).unwrap();
    let late = queue(&client, "a", &fixed(FAILING_WAIT), 1);
    let (second, third) = (queue(&client, "a", &plain, 2), queue(&client, "a", &plain, 3));
    first.release().unwrap();
    let offer = late.grant().unwrap().unwrap();
    let second = finish(second);
    assert!(!offer.accept());
    let late = offer.resume();
    eventually("the caller is back in the queue", || stage.waiters("a") == 2);
    second.release().unwrap();
    let lease = finish(late);
    assert_eq!(stage.waiters("a"), 1, "it has come before the third waiter");
    lease.release().unwrap();
    finish(third).release().unwrap();
}

on_both_clients!(several_locks_stay_offers_until_all_are_granted);
fn several_locks_stay_offers_until_all_are_granted(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let blocker = take(&client, "b", &fixed(HOUR));
    let waiter = client.begin(&["b", "a"], &fixed(HOUR), WAIT).unwrap();
    eventually("it waits for b", || stage.waiters("b") == 1);
    assert!((1..=10_000).contains(&stage.query::<i64>("PTTL a")));
    // The offer of lock `a` lapses, but no other client takes the lock.
    stage.query::<()>("DEL a");
    client.act("b", &blocker, Release).unwrap();
    let b = finish(waiter);
    let a = b.take_other().unwrap();
    assert_eq!(Some(a.fence()), client.inspect("a").holder.unwrap().fence);
    assert_eq!(a.abandon(), b.abandon(), "both have one token");
    assert_eq!((minutes_left(&client, "a"), minutes_left(&client, "b")), (60, 60));
    assert!(client.begin(&["0", "a"], &fixed(HOUR), None).unwrap().finish().unwrap().is_none());
    eventually("a failed attempt leaves nothing", || stage.is_clean("0"));
}

on_both_clients!(a_second_acquire_with_the_same_chosen_token_waits);
fn a_second_acquire_with_the_same_chosen_token_waits(kind: Kind) {
    let stage = Stage::new();
    let (client, settings) =
        (kind.connect(&stage.url()).unwrap(), with_token("job-17", fixed(HOUR)));
    let first = client.acquire("a", &settings).unwrap();
    assert!(client.try_acquire("a", &settings).unwrap().is_none(), "[broken promise] two holders");
    let timeout = client.acquire_within("a", &settings, Some(FAILING_WAIT)).err().unwrap();
    assert_eq!(timeout.kind(), ErrorKind::AcquireTimeout);
    assert_eq!(minutes_left(&client, "a"), 60, "the waiter's cancel has left the lock alone");
    let waiter = queue(&client, "a", &settings, 1);
    assert!(client.act("a", "job-17", Release).unwrap().is_some());
    let second = finish(waiter);
    assert!(second.fence() > first.fence());
    assert_eq!(first.release().unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(
        stage.query::<String>("GET a"),
        "job-17",
        "the first lease can't release the second"
    );
}

on_both_clients!(a_waiter_notices_a_deleted_key);
fn a_waiter_notices_a_deleted_key(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    // With this TTL, a waiter's heartbeats are at least 9 s apart.
    let slow = LockSettings { ttl: Some(MINUTE), ..LockSettings::default() };
    let follows_deletion = |waiter: Pending| {
        stage.query::<()>("DEL a");
        finish(waiter).release().unwrap();
    };
    assert_needs_no_heartbeat(|| {
        take(&client, "a", &fixed(HOUR));
        follows_deletion(queue(&client, "a", &slow, 1));
    });

    // This waiter comes to the head when the one before it claims the lock.
    assert_needs_no_heartbeat(|| {
        let lease = client.acquire("a", &slow).unwrap();
        let claims = queue(&client, "a", &fixed(HOUR), 1);
        let behind = queue(&client, "a", &slow, 2);
        lease.release().unwrap();
        finish(claims).abandon();
        follows_deletion(behind);
    });

    // This waiter comes to the head when the one before it gives up.
    assert_needs_no_heartbeat(|| {
        take(&client, "a", &fixed(HOUR));
        let (gives_up, behind) = (queue(&client, "a", &slow, 1), queue(&client, "a", &slow, 2));
        gives_up.cancel();
        eventually("the first waiter has left", || stage.waiters("a") == 1);
        follows_deletion(behind);
    });
}

/// Checks `replaces` and `ReleaseHolder`, on any backend that has a queue and releases by token.
fn assert_replaces_only_the_named_holder(client: &Client) {
    let id = |name| client.inspect(name).holder.unwrap().id;
    take(client, "job", &fixed(HOUR));
    let queued = id("job");
    let replacing = LockSettings { replaces: Some(queued.clone()), ..LockSettings::default() };
    let running = client.try_acquire("job", &replacing).unwrap().unwrap();
    assert!(client.try_acquire("job", &replacing).unwrap().is_none(), "[broken promise]");
    assert_eq!(client.act("job", &queued, ReleaseHolder).unwrap(), None);
    assert!(running.is_held() && client.inspect("job").waiters == 0);

    let requeue = LockSettings { replaces: Some(id("job")), ..fixed(HOUR) };
    take(client, "job", &requeue);
    assert_eq!(minutes_left(client, "job"), 60);
    eventually("the replaced holder is notified", || !running.is_held());
    assert!(client.act("job", &id("job"), ReleaseHolder).unwrap().is_some());
    assert!(client.inspect("job").holders.is_empty());
}

on_both_clients!(a_holder_is_released_or_replaced_by_its_id);
fn a_holder_is_released_or_replaced_by_its_id(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    assert_replaces_only_the_named_holder(&client);
    stage.query::<()>("SET a theirs PX 60000");
    let replaces = Some(client.inspect("a").holder.unwrap().id);
    assert!(client.try_acquire("a", &LockSettings { replaces, ..fixed(HOUR) }).unwrap().is_some());
}

on_both_clients!(a_single_attempt_gets_a_lock_whose_holder_ends_before_it_is_replaced);
fn a_single_attempt_gets_a_lock_whose_holder_ends_before_it_is_replaced(kind: Kind) {
    let stage = Stage::new();
    stage.query::<()>("SET a theirs PX 60000");
    let id = kind.connect(&stage.url()).unwrap().inspect("a").holder.unwrap().id;
    let (holder, server) = (id.clone().into_bytes(), Mutex::new(stage.server.connection()));
    let port = proxy::start(vec![stage.server.port()], move |words| {
        if words.contains(&holder) {
            redis::cmd("DEL").arg("a").exec(&mut *server.lock().unwrap()).unwrap();
        }
        Action::Pass(0)
    });
    let client = kind.connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let replacing = LockSettings { replaces: Some(id), ..LockSettings::default() };
    for _ in 0..3 {
        stage.query::<()>("SET a theirs PX 60000");
        client.try_acquire("a", &replacing).unwrap().unwrap().release().unwrap();
    }
}

on_both_clients!(bad_options_are_refused_before_any_request);
fn bad_options_are_refused_before_any_request(kind: Kind) {
    let stage = Stage::new();
    let client = kind.connect(&stage.url()).unwrap();
    let before = stage.script_calls();
    for (settings, expected) in [
        (with_token("fl1-secret", fixed(HOUR)), ErrorKind::InvalidArgument),
        (with_token("secret", LockSettings::default()), ErrorKind::InvalidArgument),
        (fixed(Duration::ZERO), ErrorKind::InvalidArgument),
        (fixed(Duration::from_millis(1 << 53)), ErrorKind::InvalidArgument),
        (LockSettings { max_hold: Some(HOUR), ..fixed(HOUR) }, ErrorKind::InvalidArgument),
        (LockSettings { shared: true, ..endless() }, ErrorKind::Unsupported),
        (
            LockSettings { slots: Some(2), ..with_token("secret", fixed(HOUR)) },
            ErrorKind::Unsupported,
        ),
    ] {
        let error = client.try_acquire("a", &settings).err().unwrap();
        assert_eq!(error.kind(), expected, "{settings:?}");
        assert!(!format!("{error} {settings:?}").contains("secret"));
    }
    for action in [Add(i64::MIN), set(Duration::MAX), Replace(Duration::ZERO), AtLeast(MINUTE)] {
        assert_eq!(client.act("a", "t", action).unwrap_err().kind(), ErrorKind::InvalidArgument);
    }
    assert_eq!(stage.script_calls(), before);
    let longest = Duration::from_millis((1 << 53) - 1);
    let token = take(&client, "a", &fixed(longest));
    client.act("a", &token, Add(-1)).unwrap();
    assert!(client.inspect("a").holder.unwrap().fence.is_some(), "the record stays readable");
}
