//! The leases that a transaction keeps. `conformance/transactions` runs the rule in real frameworks.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease, Lock};
use fencelock::{ErrorKind, LockSettings};

use crate::common::{LONG_TTL, Stage, connect_patiently, eventually};

#[derive(Debug)]
struct Handle(Lease);

impl AsRef<Lease> for Handle {
    fn as_ref(&self) -> &Lease {
        &self.0
    }
}

type Transaction = fencelock::Transaction<Handle>;

fn take(lock: &Lock) -> Arc<Handle> {
    Arc::new(Handle(lock.acquire().unwrap()))
}

fn keep(open: &Transaction, lock: &Lock) -> Arc<Handle> {
    let lease = take(lock);
    assert!(Transaction::keep(&[open], &lease).unwrap());
    lease
}

fn with(lock: Lock, change: impl FnOnce(&mut LockSettings)) -> Lock {
    let mut settings = LockSettings::default();
    change(&mut settings);
    lock.settings(&settings)
}

fn in_memory(store: &str) -> Client {
    Client::connect(&format!("memory:{store}")).unwrap()
}

#[test]
fn a_lease_is_kept_until_the_last_of_its_transactions_ends() {
    let client = in_memory("kept-twice");
    let [first, second] = [(); 2].map(|()| Transaction::default());
    let lease = take(&client.lock("a"));
    assert!(Transaction::keep(&[&first, &second], &lease).unwrap());
    assert_eq!(Transaction::keep(&[&first], &lease).unwrap_err().kind(), ErrorKind::NotHeld);
    assert!(first.end().is_empty());
    assert_eq!(second.end().len(), 1);
    assert!(!Transaction::keep(&[&first], &lease).unwrap(), "an ended transaction keeps nothing");
}

#[test]
fn a_lent_lease_goes_back_from_anywhere_and_otherwise_stays_with_the_program() {
    let (client, other) = (in_memory("lent"), in_memory("lent"));
    let open = Transaction::default();
    let lease = keep(&open, &client.lock("a"));
    let lend = || Transaction::lend(&[&open], &other.lock("a")).unwrap();
    assert!(Arc::ptr_eq(&lend().unwrap(), &lease));
    assert!(lend().is_none(), "the program is using it");
    assert_eq!(lease.0.detach(None).unwrap_err().kind(), ErrorKind::Unsupported);
    assert!(Transaction::keep(&[], &lease).unwrap());
    assert!(lend().is_some());
    assert!(open.end().is_empty());
    assert!(!Transaction::keep(&[], &lease).unwrap());
    lease.0.release().unwrap();
}

#[test]
fn a_kept_lease_serves_only_a_request_that_it_covers() {
    let client = in_memory("covers");
    let kinds: [fn(Lock) -> Lock; 5] = [
        |lock| lock,
        |lock| lock.shared(true),
        |lock| lock.slots(2),
        |lock| lock.slots(3),
        |lock| with(lock, |it| it.every = Some(Duration::from_secs(60))),
    ];
    let expected = ["yyyyn", "nynnn", "nnynn", "nnnyn", "yyyyy"];
    for (number, (kept, row)) in kinds.iter().zip(expected).enumerate() {
        let (open, lock) = (Transaction::default(), client.lock(number.to_string()));
        keep(&open, &kept(lock.clone()));
        let serves =
            |wanted: &fn(Lock) -> Lock| match Transaction::lend(&[&open], &wanted(lock.clone())) {
                Ok(lease) if Transaction::keep(&[&open], lease.as_ref().unwrap()).unwrap() => 'y',
                Err(error) if error.kind() == ErrorKind::WouldDeadlock => 'n',
                other => panic!("{other:?}"),
            };
        assert_eq!(kinds.iter().map(serves).collect::<String>(), row);
    }
}

#[test]
fn only_some_locks_are_kept_or_have_a_default_timeout() {
    let (client, open) = (in_memory("options"), Transaction::default());
    for (lock, is_kept, has_timeout) in [
        (client.lock("plain"), true, true),
        (with(client.lock("no rows"), |it| it.until_commit = Some(false)), false, false),
        (with(client.lock("drop-in"), |it| it.drop_in = true), false, false),
        (with(client.lock("leader"), |it| it.campaign = true), true, false),
        (client.lock("job").once("1", None), true, false),
    ] {
        assert_eq!(Transaction::keep(&[&open], &take(&lock)).unwrap(), is_kept, "{lock:?}");
        assert_eq!(lock.timeout_in_transaction().is_some(), has_timeout, "{lock:?}");
    }
    let note = Transaction::timeout_note(&[&open]);
    assert!(note.contains(r#"keeps "plain", "leader", "job@1". "#), "{note}");
}

#[test]
fn the_check_finds_a_loss_that_only_the_server_knows() {
    let stage = Stage::new();
    let (client, open) = (connect_patiently(&stage.url()).unwrap(), Transaction::default());
    for name in (0..1000).map(|number| number.to_string()).chain(["a".to_owned()]) {
        keep(&open, &client.lock(name).ttl(LONG_TTL));
    }
    let (checked, calls) = stage.count_script_calls(|| open.check_with(None));
    checked.unwrap();
    assert!(calls < 20, "{calls}");
    stage.query::<()>("DEL a");
    let error = open.check_with(None).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("a")));
    let text = error.to_string();
    assert!(
        text.contains("the transaction can't commit") && text.contains("until_commit"),
        "{text}"
    );
}

#[test]
fn a_kept_lease_outlasts_its_limit() {
    let (client, open) = (in_memory("limited"), Transaction::default());
    let limit = Duration::from_secs(5);
    let leases = [client.lock("a").max_hold(limit), client.lock("b").ttl(limit).renew(false)]
        .map(|lock| keep(&open, &lock));
    let clock = client.lock("clock").max_hold(limit).acquire().unwrap();
    eventually("the limit has passed", || !clock.is_held());
    assert!(leases.iter().all(|lease| lease.0.is_held()));
    open.check_with(None).unwrap();
}

#[test]
fn a_dropped_transaction_frees_its_locks() {
    let (client, open) = (in_memory("dropped"), Transaction::default());
    let lease = keep(&open, &client.lock("a"));
    drop(open);
    eventually("the lock is free", || client.inspect("a").unwrap().holder.is_none());
    assert!(!lease.0.is_held());
}

mod ci {
    use super::*;

    #[test]
    fn only_a_failed_and_idle_transaction_loses_its_leases() {
        let client = in_memory("idle");
        let lock = |name: &str, seconds| client.lock(name).ttl(Duration::from_secs(seconds));
        let [sound, busy, lending, idle] = [(); 4].map(|()| Transaction::default());
        let shared = take(&lock("shared", 3));
        assert!(Transaction::keep(&[&sound, &idle], &shared).unwrap());
        let unaffected = [shared, keep(&busy, &lock("busy", 3)), keep(&lending, &lock("lent", 3))];
        assert!(Transaction::lend(&[&lending], &lock("lent", 3)).unwrap().is_some());
        // Its longer TTL makes this lease the last to end, if all were abandoned.
        let abandoned = keep(&idle, &lock("idle", 5));
        let failed_at = Instant::now();
        for failed in [&busy, &lending, &idle] {
            failed.note_failure();
        }
        busy.note_busy();
        eventually("the lock is free", || client.inspect("idle").unwrap().holder.is_none());
        assert!(failed_at.elapsed() >= Duration::from_secs(30) && !abandoned.0.is_held());
        assert!(unaffected.iter().all(|lease| lease.0.is_held()));
        let error = idle.check_with(None).unwrap_err();
        assert!(error.to_string().contains("idle for 30 s"), "{error}");
    }

    #[test]
    fn a_wait_that_began_before_its_lock_was_kept_ends_after_the_default_timeout() {
        let (client, other) = (in_memory("watched"), in_memory("watched"));
        let (open, lease) = (Transaction::default(), take(&client.lock("a")));
        std::thread::scope(|scope| {
            let wait = |lock: Lock| scope.spawn(move || lock.acquire().map(drop));
            let plain = wait(other.lock("a"));
            let campaign = wait(with(other.lock("a"), |it| it.campaign = true));
            eventually("both wait", || client.inspect("a").unwrap().waiters == 2);
            let kept_at = Instant::now();
            assert!(Transaction::keep(&[&open], &lease).unwrap());
            let error = plain.join().unwrap().unwrap_err();
            assert!(kept_at.elapsed() >= Duration::from_secs(20));
            assert_eq!((error.kind(), error.lock()), (ErrorKind::AcquireTimeout, Some("a")));
            drop(open);
            campaign.join().unwrap().unwrap();
        });
    }
}
