//! After a crash or a fail-over nobody new gets in for one TTL, and holders claim their leases back.

mod gate;
mod site;

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease, Lock};
use fencelock_testserver::report::TIMING;

use super::eventually;
use gate::Gate;
use site::{Site, TTL, client_of};

/// A test that waits for the end of a pause has this TTL.
const SHORT: Duration = Duration::from_secs(2);
/// A lease of this TTL outlasts the longest pause.
const LONG: Duration = Duration::from_secs(120);

fn lock(client: &Client) -> Lock {
    client.lock("a").ttl(TTL)
}

fn is_refused(lock: &Lock) -> bool {
    lock.try_acquire().unwrap().is_none()
}

/// In the pause a try fails, as the server can't say whether the lock is held.
fn meets_the_pause(lock: &Lock) -> bool {
    lock.try_acquire().is_err_and(|error| error.to_string().contains("recovered from a crash"))
}

/// The holders come back by themselves, and their `check` passes.
fn claim_back(site: &Site, leases: &[&Lease]) {
    site.let_back();
    let fences: Vec<_> = leases.iter().map(|lease| lease.fence()).collect();
    eventually("the leases are claimed back", || site.fences("a") == fences);
    for lease in leases {
        lease.renew().unwrap();
        assert!(site.passes("a", lease.fence()));
    }
}

/// The lease keeps others out beyond the pause, and its successor has a greater fence.
fn outlasts_the_pause(site: &Site, lease: &Lease) {
    site.end_pause();
    let other = site.newcomer();
    assert!(is_refused(&lock(&other)));
    lease.release().unwrap();
    assert!(lock(&other).try_acquire().unwrap().unwrap().fence() > lease.fence());
}

#[test]
fn nobody_gets_a_lost_grant_before_its_holder_has_given_up() {
    let site = Site::new();
    let holder = site.resident();
    site.forget_from_here(SHORT);
    let lease = holder.lock("a").ttl(SHORT).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);

    let asked = Instant::now();
    // The pause is as long as the TTLs before the crash, and not as the newcomer's.
    let next = site.newcomer().lock("a").ttl(SHORT / 2).acquire_timeout(TTL).unwrap();
    assert!(!lease.is_held());
    assert!(asked.elapsed() >= SHORT);
    assert!(next.fence() > lease.fence());
}

#[test]
fn a_holder_claims_a_lost_grant_back_and_again_after_a_second_crash() {
    let site = Site::new();
    let holder = site.resident();
    site.forget_from_here(TTL);
    let lease = lock(&holder).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(!site.passes("a", lease.fence()));
    assert!(meets_the_pause(&lock(&site.newcomer())));

    site.stop_writing_the_wal();
    site.let_back();
    eventually("the lease is claimed back", || site.fences("a") == [lease.fence()]);
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(meets_the_pause(&lock(&site.newcomer())));

    claim_back(&site, &[&lease]);
    outlasts_the_pause(&site, &lease);
}

/// A writer's transaction shares the key of the row, so the claim must not need it.
#[test]
fn a_holder_claims_a_lease_back_whose_renewals_were_lost() {
    let site = Site::new();
    let holder = site.resident();
    let lease = lock(&holder).acquire().unwrap();
    site.cut_residents_off();
    site.sql().run("UPDATE fencelock.lock SET until = 1");
    site.crash();
    let mut writer = site.sql();
    writer.run("BEGIN; SELECT FROM fencelock.lock FOR KEY SHARE");
    claim_back(&site, &[&lease]);
}

#[test]
fn a_lost_grant_can_be_released() {
    let site = Site::new();
    let holder = site.resident();
    site.forget_from_here(TTL);
    let lease = lock(&holder).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    site.let_back();
    lease.release().unwrap();
}

#[test]
fn readers_claim_lost_grants_back() {
    let site = Site::new();
    let readers = [site.resident(), site.resident()];
    site.forget_from_here(TTL);
    let [first, second] = readers.each_ref().map(|one| lock(one).shared(true).acquire().unwrap());
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(meets_the_pause(&lock(&site.newcomer())));

    claim_back(&site, &[&first, &second]);
    second.release().unwrap();
    outlasts_the_pause(&site, &first);
}

#[test]
fn owners_claim_lost_slots_back() {
    let site = Site::new();
    let owners = [site.resident(), site.resident()];
    site.forget_from_here(TTL);
    let [first, second] = owners.each_ref().map(|one| lock(one).slots(2).acquire().unwrap());
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    let third = lock(&site.newcomer()).slots(2);
    assert!(meets_the_pause(&third));

    claim_back(&site, &[&first, &second]);
    site.end_pause();
    assert!(is_refused(&third));
    second.release().unwrap();
    assert_eq!(third.try_acquire().unwrap().unwrap().slot(), second.slot());
}

/// The first lease is on disk. Its release, and the hand-off to the second, are lost.
fn lose_a_hand_off(site: &Site, [first, second]: [Lock; 2]) -> (u64, Lease) {
    let old = first.acquire().unwrap();
    let waiting = thread::spawn(move || second.acquire().unwrap());
    eventually("the second waits", || site.waiters("a") == 1);
    site.forget_from_here(TTL);
    old.release().unwrap();
    let lease = waiting.join().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [old.fence()]);
    (old.fence(), lease)
}

#[test]
fn a_lost_hand_off_is_claimed_back() {
    let site = Site::new();
    let clients = [site.resident(), site.resident()];
    let (_, lease) = lose_a_hand_off(&site, clients.each_ref().map(lock));
    claim_back(&site, &[&lease]);
    assert_eq!(site.waiters("a"), 0);
    outlasts_the_pause(&site, &lease);
}

/// The second holder may have read what the first would now change.
#[test]
fn a_lease_that_a_crash_has_brought_back_does_not_pass_check() {
    let site = Site::new();
    let clients = [site.resident(), site.resident()];
    let (old, lease) = lose_a_hand_off(&site, clients.each_ref().map(lock));
    assert!(!site.passes("a", old), "before the pause");
    assert!(meets_the_pause(&lock(&site.newcomer())));
    assert!(!site.passes("a", old), "in the pause");
    claim_back(&site, &[&lease]);
}

#[test]
fn a_slot_that_is_claimed_back_has_no_second_owner() {
    let site = Site::new();
    let clients = [site.resident(), site.resident()];
    let slot = |client| lock(client).slots(2);
    let old = slot(&clients[0]).acquire().unwrap();
    site.forget_from_here(TTL);
    old.release().unwrap();
    let lease = slot(&clients[1]).acquire().unwrap();
    assert_eq!(lease.slot(), old.slot());
    site.crash();
    assert_eq!(site.fences("a"), [old.fence()]);

    site.let_back();
    eventually("the slot is claimed back", || site.fences("a").contains(&lease.fence()));
    site.end_pause();
    assert!(site.passes("a", lease.fence()));
    assert!(!site.passes("a", old.fence()));
}

#[test]
fn a_reader_that_was_released_by_force_claims_nothing_back() {
    let site = Site::new();
    let reader = site.resident();
    let lease = lock(&reader).shared(true).acquire().unwrap();
    site.cut_residents_off();
    assert!(site.newcomer().force_release("a").unwrap());
    site.crash();
    assert!(lease.is_held());

    site.let_back();
    eventually("the lease is lost", || !lease.is_held());
    assert_eq!(site.fences("a"), [0; 0]);
}

/// The lock may have gone to another client since, in a grant that is lost.
#[test]
fn a_grant_that_its_waiter_has_missed_is_not_confirmed_in_the_pause() {
    let site = Site::new();
    use_a_lock(&site);
    let token = "fl1-aaaaaaaaaaaaaaaaaaaaaa";
    let acquire = format!("SELECT fencelock.acquire('a', '{token}', 20000, '', 0, 'c', false)");
    let poll = format!("SELECT fencelock.poll('a', '{{{token}}}', '{{20000}}', 'c', false)");
    let granted = site.sql().text(&acquire);
    assert_eq!(site.sql().text(&poll), granted);
    site.forget_from_here(TTL);
    site.crash();
    assert!(meets_the_pause(&lock(&site.newcomer())));
    assert_eq!(site.fences("a").len(), 1);
    assert_eq!([acquire, poll].map(|call| site.sql().text(&call)), ["gone"; 2]);
}

#[test]
fn waiters_keep_their_order() {
    let site = Site::new();
    let holder = site.resident();
    let lease = lock(&holder).acquire().unwrap();
    site.forget_from_here(TTL);
    let gates = [(); 3].map(|()| Gate::before(site.server.port()));
    let (served, order) = mpsc::channel();
    for (number, gate) in (1..).zip(&gates) {
        let (waiter, served) = (client_of(&[gate.port]), served.clone());
        thread::spawn(move || {
            let _lease = lock(&waiter).acquire().unwrap();
            served.send(number).unwrap();
        });
        eventually("it waits", || site.waiters("a") == number);
        gate.shut();
    }
    site.crash();
    assert_eq!(site.waiters("a"), 0);

    for (number, gate) in (1..).zip(gates.iter().rev()) {
        gate.open();
        eventually("it waits again", || site.waiters("a") == number);
    }
    claim_back(&site, &[&lease]);
    site.end_pause();
    lease.release().unwrap();
    assert_eq!([(); 3].map(|()| order.recv_timeout(TTL).expect(TIMING)), [1, 2, 3]);
}

/// The replica hears of what `before` does, and of nothing after it.
fn fails_over(before: impl Fn(&Site)) {
    let primary = Site::new();
    drop(primary.newcomer());
    before(&primary);
    let replica = Site::of(primary.server.replica());
    replica.server.cut_off();
    replica.gate().shut();
    let holder = client_of(&[primary.server.port(), replica.gate().port]);
    let lease = lock(&holder).acquire().unwrap();
    primary.server.crash();
    replica.server.promote();
    assert_eq!(replica.fences("a"), [0; 0]);

    let other = client_of(&[primary.server.port(), replica.server.port()]);
    assert!(meets_the_pause(&lock(&other)));
    claim_back(&replica, &[&lease]);
    outlasts_the_pause(&replica, &lease);
}

/// Makes the last use of locks ten minutes old.
fn age(site: &Site) {
    site.sql().run(
        "UPDATE fencelock.used SET until = until - 600000000;
         UPDATE fencelock.boot SET marked = marked - 600000000",
    );
}

fn use_a_lock(site: &Site) {
    lock(&site.newcomer()).acquire().unwrap().release().unwrap();
}

#[test]
fn a_replica_takes_over_that_has_not_heard_of_the_grant() {
    fails_over(use_a_lock);
}

#[test]
fn a_replica_takes_over_that_believes_the_database_to_be_idle() {
    fails_over(|primary| {
        use_a_lock(primary);
        age(primary);
    });
}

#[test]
fn a_replica_takes_over_that_has_heard_of_no_lock_at_all() {
    fails_over(|primary| assert!(primary.newcomer().inspect("a").unwrap().holder.is_none()));
}

/// The second holder may have read what the first has changed since. Only a forced release lets both believe in their leases.
#[test]
fn a_lease_is_not_claimed_back_after_a_rival_has_written_in_the_pause() {
    let primary = Site::new();
    let replica = Site::of(primary.server.replica());
    let gates = [(); 2].map(|()| Gate::before(replica.server.port()));
    gates.iter().for_each(Gate::shut);
    let first = client_of(&[primary.gate().port, gates[0].port]);
    let forced = lock(&first).acquire().unwrap();
    primary.cut_residents_off();
    replica.server.catch_up_with(&primary.server);
    replica.server.cut_off();
    let second = client_of(&[primary.server.port(), gates[1].port]);
    assert!(second.force_release("a").unwrap());
    let lease = lock(&second).acquire().unwrap();
    primary.server.crash();
    replica.server.promote();

    gates[0].open();
    eventually("the first holder writes", || replica.passes("a", forced.fence()));
    forced.release().unwrap();
    gates[1].open();
    eventually("the second has asked", || !lease.is_held() || !replica.fences("a").is_empty());
    assert!(!replica.passes("a", lease.fence()));
}

#[test]
fn a_clean_restart_makes_no_pause() {
    let site = Site::new();
    let holder = site.resident();
    let lease = lock(&holder).acquire().unwrap();
    site.gate().shut();
    site.server.restart();
    let other = site.newcomer();
    assert!(!is_refused(&other.lock("b")));
    assert!(is_refused(&lock(&other)));
    assert!(site.passes("a", lease.fence()));
}

#[test]
fn a_database_that_was_long_idle_makes_no_pause() {
    let site = Site::new();
    use_a_lock(&site);
    age(&site);
    site.crash();
    assert!(!is_refused(&lock(&site.newcomer())));
    // Now locks are in use again.
    site.crash();
    assert!(meets_the_pause(&site.newcomer().lock("b")));
}

/// Each step has a crash of its own, as a commit that waits for the disk takes all earlier ones along.
#[test]
fn what_happens_to_a_long_lease_survives() {
    let site = Site::new();
    let (first, second) = (site.resident(), site.resident());
    let survives = |step: &mut dyn FnMut()| {
        site.forget_from_here(LONG);
        step();
        let row = "SELECT fence, token IS NULL FROM fencelock.lock WHERE name = 'a'";
        let before = site.sql().rows(row);
        site.crash();
        assert_eq!(site.sql().rows(row), before);
        assert!(meets_the_pause(&site.newcomer().lock("b")));
        site.end_pause();
        site.let_back();
    };
    let mut lease = None;
    survives(&mut || lease = Some(first.lock("a").ttl(LONG).acquire().unwrap()));
    survives(&mut || lease.take().unwrap().release().unwrap());
    survives(&mut || {
        let short = lock(&first).acquire().unwrap();
        let long = second.lock("a").ttl(LONG);
        let waiting = thread::spawn(move || long.acquire().unwrap());
        eventually("the second waits", || site.waiters("a") == 1);
        short.release().unwrap();
        lease = Some(waiting.join().unwrap());
    });
}

/// Aurora keeps unlogged tables over a crash, so it would make no pause.
#[test]
fn on_aurora_each_grant_waits_for_the_disk() {
    let site = Site::new();
    site.sql().run("CREATE FUNCTION aurora_version() RETURNS text RETURN '15.4.1'");
    let holder = site.resident();
    // The second grant of a name takes a shorter way than the first.
    use_a_lock(&site);
    site.forget_from_here(TTL);
    let lease = lock(&holder).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [lease.fence()]);
}
