//! A set after its acquire: its handle, its release, and its extension by tokens.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use fencelock::blocking::{Client, Lease, Leases};
use fencelock::{
    ErrorKind, EventLoop, Expiry, HeldLocks, LeaseSet, LockSettings, LossReason, SetEnd,
    TokenAction,
};
use fencelock_testserver::create_dir;

use crate::common::{HANG_LIMIT, LONG_TTL, Stage, connect_patiently, eventually};
use crate::proxy::{self, Action};
use crate::several::{held, set};

const MINUTE: Duration = Duration::from_secs(60);
/// The requests for 1,200 locks: three parts, a script that the server lacks, and some logins.
const FEW_REQUESTS: u64 = 12;

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("n{number:04}")).collect()
}

fn acquire(client: &Client, names: &[String]) -> Leases {
    client.lock_all(names.iter().map(|name| client.lock(name).ttl(LONG_TTL))).acquire().unwrap()
}

/// Takes locks for ten minutes, as a drop-in does, and returns their names and tokens.
fn take_fixed(client: &Client, count: usize, chosen: Option<&str>) -> Vec<(String, String)> {
    let expiry = Some(Expiry::After(10 * MINUTE));
    let token = chosen.map(|token| token.as_bytes().into());
    let settings = LockSettings { expiry, token, ..LockSettings::default() };
    let locks = names(count).into_iter().map(|name| client.lock(name).settings(&settings));
    let leases = client.lock_all(locks).acquire().unwrap();
    leases.iter().for_each(Lease::abandon);
    leases.iter().map(|lease| (lease.name().to_owned(), lease.owner_token())).collect()
}

fn begin(
    (client, event_loop): (&Client, &EventLoop),
    locks: &[(String, String)],
    action: TokenAction,
) -> Receiver<fencelock::Result<HeldLocks>> {
    let locks: Vec<_> = locks.iter().map(|(name, token)| (&**name, token.as_bytes())).collect();
    let (send, result) = mpsc::channel();
    let done = move |held| drop(send.send(held));
    drop(
        client.begin_token_set_action(event_loop, &locks, action, Some(HANG_LIMIT), done).unwrap(),
    );
    result
}

fn act(client: &Client, locks: &[(String, String)], action: TokenAction) -> usize {
    let event_loop = EventLoop::new().unwrap();
    begin((client, &event_loop), locks, action).recv_timeout(HANG_LIMIT).unwrap().unwrap().count
        as usize
}

fn extend_to(minutes: u32) -> TokenAction {
    TokenAction::Set(Expiry::After(minutes * MINUTE))
}

/// For how many more tens of minutes a lock is kept, rounded.
fn tens_left(client: &Client, name: &str) -> u64 {
    (client.inspect(name).unwrap().holders[0].remaining.unwrap().as_secs() + 300) / 600
}

#[test]
fn a_release_and_a_close_take_one_request_for_each_part() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let other = connect_patiently(&stage.url()).unwrap();
    let ends: [&dyn Fn(&LeaseSet); 3] = [
        &|set| set.release_with(SetEnd::Release, None).unwrap(),
        &|set| set.give_back(None),
        &|_| client.close(),
    ];
    for end in ends {
        let leases = acquire(&client, &names(1_200));
        let before = stage.script_calls();
        end(&LeaseSet::new(&leases));
        eventually("all are free", || stage.query::<Vec<String>>("KEYS n*").is_empty());
        assert!(stage.script_calls() - before <= FEW_REQUESTS);
    }
    assert!(set(&other, "n0000 n1199").try_acquire().unwrap().is_some());
}

#[test]
fn a_set_reports_each_loss_and_keeps_the_first() {
    let stage = Stage::new();
    let [one, two] = [(); 2].map(|()| connect_patiently(&stage.url()).unwrap());
    let locks = [one.lock("a"), two.lock("b"), one.lock("c"), two.lock("d")];
    let leases = one.lock_all(locks.map(|lock| lock.ttl(LONG_TTL))).acquire().unwrap();
    let all = LeaseSet::new(&leases);
    let (send, losses) = mpsc::channel();
    let _watch = all.watch(move |index, reason| send.send((index, reason)).unwrap());
    leases[0].release().unwrap();
    assert!(all.is_held() && all.remaining() > Duration::ZERO);
    for index in [3, 2] {
        one.force_release(leases[index].name()).unwrap();
        assert_eq!(losses.recv_timeout(HANG_LIMIT), Ok((index, LossReason::Refused)));
    }
    leases[3].release().unwrap_err();
    assert_eq!(all.check().unwrap_err().lock(), Some("d"));
    assert_eq!(held(&one, "a b c d"), "b");
    let error = all.release_with(SetEnd::Leave, None).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("d")));
    assert_eq!(held(&one, "a b c d"), "");
}

#[test]
fn a_release_finds_a_loss_frees_the_others_and_serves_their_waiters() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let leases = set(&client, "a b c d").acquire().unwrap();
    let all = LeaseSet::new(&leases);
    stage.query::<()>("DEL b");
    thread::scope(|scope| {
        let waiter = scope.spawn(|| client.lock("c").ttl(LONG_TTL).acquire().unwrap());
        eventually("the waiter is queued", || stage.waiters("c") == 1);
        let error = all.release_with(SetEnd::Release, None).unwrap_err();
        assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("b")));
        let _next = waiter.join().unwrap();
        assert_eq!(held(&client, "a b c d"), "c");
    });
    assert_eq!(all.losses(), [(1, LossReason::Refused)]);
}

#[test]
fn only_the_end_of_a_scope_accepts_a_set_that_was_released() {
    let client = Client::connect("memory:released-set").unwrap();
    let leases = set(&client, "a b").acquire().unwrap();
    let all = LeaseSet::new(&leases);
    all.release_with(SetEnd::Release, None).unwrap();
    assert!(!all.is_held() && !leases[0].is_held());
    all.release_with(SetEnd::Leave, None).unwrap();
    assert_eq!(all.release_with(SetEnd::Release, None).unwrap_err().kind(), ErrorKind::NotHeld);
}

#[test]
fn a_lock_that_the_script_fails_for_stops_no_other_release() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let leases = set(&client, "a b c").acquire().unwrap();
    stage.query::<()>("DEL b");
    stage.query::<()>("RPUSH b value");
    let error = LeaseSet::new(&leases).release_with(SetEnd::Release, None).unwrap_err();
    assert_eq!(error.lock(), Some("b"), "{error}");
    assert_eq!(stage.query::<u64>("EXISTS a c"), 0);
}

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Connects through a proxy that gives this `refusal` for the scripts of sets, while `refuses` is set.
fn behind_proxy(stage: &Stage, refusal: &'static str, refuses: Arc<AtomicBool>) -> Client {
    let port = proxy::start(vec![stage.server.port()], move |words| {
        let key_count = words.get(2).and_then(|word| String::from_utf8_lossy(word).parse().ok());
        let is_set = words[0].starts_with(b"EVAL") && key_count > Some(8_u32);
        if is_set && refuses.load(Ordering::SeqCst) {
            return Action::Refuse(refusal);
        }
        Action::Pass(0)
    });
    connect_patiently(&format!("redis://127.0.0.1:{port}")).unwrap()
}

#[test]
fn a_server_that_refuses_the_scripts_for_sets_gets_single_requests() {
    let stage = Stage::new();
    let client = behind_proxy(&stage, CROSS_SLOT, Arc::new(AtomicBool::new(true)));
    LeaseSet::new(&acquire(&client, &names(3))).release_with(SetEnd::Release, None).unwrap();
    let locks = take_fixed(&client, 3, None);
    assert_eq!(act(&client, &locks, extend_to(30)), 3);
    stage.query::<()>("DEL n0001");
    assert_eq!(act(&client, &locks, extend_to(50)), 0);
    assert_eq!([tens_left(&client, "n0000"), tens_left(&client, "n0002")], [3, 3]);
    assert_eq!(act(&client, &locks, TokenAction::Release), 2);
    assert_eq!(stage.query::<u64>("EXISTS n0000 n0002"), 0);
}

#[test]
fn a_loss_is_reported_behind_a_proxy_that_refuses_sets() {
    const UNKNOWN: &str = "ERR too many keys";
    for (refusal, has_lane) in [(CROSS_SLOT, false), (UNKNOWN, false), (UNKNOWN, true)] {
        let stage = Stage::new();
        let client = behind_proxy(&stage, refusal, Arc::new(AtomicBool::new(true)));
        if has_lane {
            stage.await_caller_connection(&client);
        }
        let leases = acquire(&client, &names(3));
        stage.query::<()>("DEL n0001");
        let error = LeaseSet::new(&leases).release_with(SetEnd::Release, None).unwrap_err();
        assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("n0001")), "{error}");
        assert_eq!(stage.query::<u64>("EXISTS n0000 n0002"), 0);
    }
}

#[test]
fn a_loss_is_reported_if_a_server_gets_shards_while_a_set_is_held() {
    let (stage, refuses) = (Stage::new(), Arc::new(AtomicBool::new(false)));
    let client = behind_proxy(&stage, CROSS_SLOT, refuses.clone());
    let leases = acquire(&client, &names(3));
    refuses.store(true, Ordering::SeqCst);
    stage.query::<()>("DEL n0001");
    let error = LeaseSet::new(&leases).release_with(SetEnd::Release, None).unwrap_err();
    assert_eq!((error.kind(), error.lock()), (ErrorKind::Lost, Some("n0001")), "{error}");
}

#[test]
fn a_try_gets_its_set_behind_a_proxy_that_refuses_keys_of_several_slots() {
    let stage = Stage::new();
    let client = behind_proxy(&stage, CROSS_SLOT, Arc::new(AtomicBool::new(true)));
    stage.await_caller_connection(&client);
    assert!(set(&client, "a b c").try_acquire().unwrap().is_some());
}

fn assert_extension_is_all_or_none(client: &Client, count: usize, chosen: Option<&str>) {
    let locks = take_fixed(client, count, chosen);
    let watched = [&locks[0].0, &locks[2].0, &locks[count - 1].0];
    assert_eq!(act(client, &locks, extend_to(30)), count);
    assert_eq!(watched.map(|name| tens_left(client, name)), [3; 3]);
    client.force_release(&locks[1].0).unwrap();
    assert_eq!(act(client, &locks, extend_to(50)), 0);
    assert_eq!(watched.map(|name| tens_left(client, name)), [3; 3]);
    assert_eq!(act(client, &locks, TokenAction::Release), count - 1);
    assert!(client.list("*", 10).unwrap().is_empty());
}

#[test]
fn an_extension_is_all_or_none() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let locks = take_fixed(&client, 4, None);
    stage.query::<()>("DEL n0001");
    stage.query::<()>("CONFIG RESETSTAT");
    assert_eq!(act(&client, &locks, extend_to(30)), 0);
    let commands: String = stage.query("INFO commandstats");
    assert!(!commands.contains("cmdstat_pexpire:"), "one part needs no undoing: {commands}");
    act(&client, &locks, TokenAction::Release);
    for (count, chosen) in [(4, None), (1_200, None), (4, Some("job")), (1_200, Some("job"))] {
        assert_extension_is_all_or_none(&client, count, chosen);
    }
}

#[test]
fn an_extension_is_all_or_none_in_a_store_without_sets() {
    let folder = create_dir();
    let client = connect_patiently(&format!("file:{}/locks.db", folder.display())).unwrap();
    assert_extension_is_all_or_none(&client, 4, None);
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn calls_by_tokens_take_one_request_for_each_part() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let locks = take_fixed(&client, 1_200, None);
    for action in [extend_to(30), TokenAction::Release] {
        let before = stage.script_calls();
        assert_eq!(act(&client, &locks, action), 1_200);
        assert!(stage.script_calls() - before <= FEW_REQUESTS);
    }
}

#[test]
fn later_calls_wait_for_all_parts_of_a_set() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let event_loop = EventLoop::new().unwrap();
    let caller = (&client, &event_loop);
    let mut locks = take_fixed(&client, 1_200, Some("job"));
    stage.query::<()>("DEL n0000");
    // The first extension is undone after its last part. That must precede the second one.
    stage.server.pause();
    let refused = begin(caller, &locks, extend_to(50));
    let extended = begin(caller, &locks[1_198..], extend_to(30));
    stage.server.resume();
    let counts =
        [refused, extended].map(|call| call.recv_timeout(HANG_LIMIT).unwrap().unwrap().count);
    assert_eq!((counts, tens_left(&client, "n1199")), ([0, 2], 3));
    act(&client, &locks, TokenAction::Release);

    let settings = LockSettings { expiry: Some(Expiry::After(MINUTE)), ..LockSettings::default() };
    let lock = |(name, _): (String, String)| client.lock(name).settings(&settings);
    let last = lock(locks[1_199].clone());
    let all = lock(locks.remove(0)).and(locks.into_iter().map(lock));
    stage.server.pause();
    let tries = [all, last].map(|lock| {
        let (send, result) = mpsc::channel();
        (
            lock.begin_try_acquire(&event_loop, None, move |lease| drop(send.send(lease))).unwrap(),
            result,
        )
    });
    stage.server.resume();
    let leases =
        tries.each_ref().map(|(_, result)| result.recv_timeout(HANG_LIMIT).unwrap().unwrap());
    assert_eq!(leases.each_ref().map(Option::is_some), [true, false]);
}

#[test]
fn a_rollback_restores_the_expiry_that_each_lock_had() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let locks = take_fixed(&client, 1_200, None);
    assert_eq!(act(&client, &locks[1_197..1_199], extend_to(30)), 2);
    stage.query::<()>("DEL n0000");
    assert_eq!(act(&client, &locks, extend_to(50)), 0);
    assert_eq!(["n1198", "n1199"].map(|name| tens_left(&client, name)), [3, 1]);
}

#[test]
fn an_error_in_one_part_of_an_extension_rolls_the_others_back() {
    let stage = Stage::new();
    let client = connect_patiently(&stage.url()).unwrap();
    let locks = take_fixed(&client, 1_200, None);
    // A key of the wrong type fails the script of the first part.
    stage.query::<()>("DEL n0000");
    stage.query::<()>("RPUSH n0000 value");
    let event_loop = EventLoop::new().unwrap();
    let extension = begin((&client, &event_loop), &locks, extend_to(50));
    extension.recv_timeout(HANG_LIMIT).unwrap().unwrap_err();
    assert_eq!(tens_left(&client, "n1199"), 1);
}
