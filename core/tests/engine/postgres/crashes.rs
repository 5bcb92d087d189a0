//! After a crash or a failover, the server pauses new grants for one TTL, and holders reclaim their leases.

mod gate;
mod group_commit;
mod site;

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use fencelock::blocking::{Client, Lease, Lock};

use super::eventually;
use crate::common::{HANG_LIMIT, RENEWED_TTL, has_own_engine};
use crate::other_servers::Log;
use gate::Gate;
use site::{CrashServer, TTL, client_of};

/// The TTL for tests that wait for the pause to end.
const SHORT: Duration = RENEWED_TTL;
/// A lease of this TTL outlasts the longest pause.
const LONG: Duration = Duration::from_secs(120);

fn lock(client: &Client) -> Lock {
    client.lock("a").ttl(TTL)
}

fn is_refused(lock: &Lock) -> bool {
    lock.try_acquire().unwrap().is_none()
}

/// Whether `try_acquire` fails due to the pause, in which the server can't know if the lock is held.
fn is_paused(lock: &Lock) -> bool {
    lock.try_acquire().is_err_and(|error| error.to_string().contains("recovered from a crash"))
}

/// Lets the holders reconnect, and asserts that they reclaim their leases and pass `check`.
fn assert_reclaimed(site: &CrashServer, leases: &[&Lease]) {
    site.open_gate();
    let fences: Vec<_> = leases.iter().map(|lease| lease.fence()).collect();
    eventually("the leases are claimed back", || site.fences("a") == fences);
    for lease in leases {
        lease.renew().unwrap();
        assert!(site.passes_check("a", lease.fence()));
    }
}

/// Asserts that the lease excludes others after the pause, and that the next fence is greater.
fn assert_outlasts_the_pause(site: &CrashServer, lease: &Lease) {
    site.end_pause();
    let other = site.direct_client();
    assert!(is_refused(&lock(&other)));
    lease.release().unwrap();
    assert!(lock(&other).try_acquire().unwrap().unwrap().fence() > lease.fence());
}

#[test]
fn nobody_gets_a_lost_grant_before_its_holder_has_given_up() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    site.lose_later_commits(SHORT);
    let lease = holder.lock("a").ttl(SHORT).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);

    let asked = Instant::now();
    // The pause's length depends on the TTLs before the crash, and not on the new client's.
    let next = site.direct_client().lock("a").ttl(SHORT / 2).acquire_timeout(HANG_LIMIT).unwrap();
    assert!(!lease.is_held());
    assert!(asked.elapsed() >= SHORT);
    assert!(next.fence() > lease.fence());
}

#[test]
fn a_holder_reclaims_a_lost_grant_after_each_of_two_crashes() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    site.lose_later_commits(TTL);
    let lease = lock(&holder).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(!site.passes_check("a", lease.fence()));
    assert!(is_paused(&lock(&site.direct_client())));

    site.stop_writing_the_wal();
    site.open_gate();
    eventually("the lease is claimed back", || site.fences("a") == [lease.fence()]);
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(is_paused(&lock(&site.direct_client())));

    assert_reclaimed(&site, &[&lease]);
    assert_outlasts_the_pause(&site, &lease);
}

/// A writer's transaction holds `FOR KEY SHARE` on the row, so the reclaim must not conflict with it.
#[test]
fn a_holder_reclaims_a_lease_whose_renewals_were_lost() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    let lease = lock(&holder).acquire().unwrap();
    site.disconnect_clients();
    site.sql().run("UPDATE fencelock.lock SET until = 1");
    site.crash();
    let mut writer = site.sql();
    writer.run("BEGIN; SELECT FROM fencelock.lock FOR KEY SHARE");
    assert_reclaimed(&site, &[&lease]);
}

/// Counts the leases that were renewed or reclaimed in the pause.
fn confirmed(site: &CrashServer) -> i64 {
    site.sql().number("SELECT count(*) FROM fencelock.lock WHERE confirmed > 0 AND token > ''")
}

#[test]
fn many_lost_grants_are_reclaimed_by_few_statements_with_one_warning() {
    if !has_own_engine() {
        return;
    }
    let log = Log::capture();
    let site = CrashServer::new();
    site.sql().run("ALTER DATABASE postgres SET log_statement = 'all'");
    let holder = site.gated_client();
    let older = lock(&holder).acquire().unwrap();
    site.lose_later_commits(TTL);
    let locks = (0..600).map(|number| holder.lock(format!("n{number}")).ttl(TTL));
    let leases = holder.lock_all(locks).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("n599"), [0; 0]);

    site.open_gate();
    eventually("all leases are claimed back", || confirmed(&site) == 601);
    for lease in [&older, &leases[0], &leases[599]] {
        assert!(lease.is_held() && site.passes_check(lease.name(), lease.fence()));
    }
    // Ten statements suffice. A slow server gets copies of them.
    let statements = site.server.log().matches("SELECT fencelock.reclaim(").count();
    assert!(statements < 100, "{statements} statements");
    eventually("a warning", || log.count("has it back") > 0);
    holder.close();
    assert_eq!(log.count("has it back"), 1);
}

#[test]
fn a_locked_row_keeps_no_other_lease_from_being_reclaimed() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    let _leases = ["a", "b", "c"].map(|name| holder.lock(name).ttl(TTL).acquire().unwrap());
    site.disconnect_clients();
    site.sql().run("UPDATE fencelock.lock SET until = 1");
    site.crash();
    let mut rival = site.sql();
    rival.run("BEGIN; SELECT FROM fencelock.lock WHERE name = 'b' FOR UPDATE");
    site.open_gate();
    eventually("the others are claimed back", || confirmed(&site) == 2);
    rival.run("ROLLBACK");
    eventually("all are claimed back", || confirmed(&site) == 3);
}

#[test]
fn a_lost_grant_can_be_released() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    site.lose_later_commits(TTL);
    let lease = lock(&holder).acquire().unwrap();
    // The release may share a reconnect that has begun before it, which therefore must not fail.
    let delay = site.gate().delay();
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    site.open_gate();
    drop(delay);
    lease.release().unwrap();
}

#[test]
fn readers_claim_lost_grants_back() {
    let site = CrashServer::new();
    let readers = [site.gated_client(), site.gated_client()];
    site.lose_later_commits(TTL);
    let [first, second] = readers.each_ref().map(|one| lock(one).shared(true).acquire().unwrap());
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    assert!(is_paused(&lock(&site.direct_client())));

    assert_reclaimed(&site, &[&first, &second]);
    second.release().unwrap();
    assert_outlasts_the_pause(&site, &first);
}

#[test]
fn owners_claim_lost_slots_back() {
    let site = CrashServer::new();
    let owners = [site.gated_client(), site.gated_client()];
    site.lose_later_commits(TTL);
    let [first, second] = owners.each_ref().map(|one| lock(one).slots(2).acquire().unwrap());
    site.crash();
    assert_eq!(site.fences("a"), [0; 0]);
    let third = lock(&site.direct_client()).slots(2);
    assert!(is_paused(&third));

    assert_reclaimed(&site, &[&first, &second]);
    site.end_pause();
    assert!(is_refused(&third));
    second.release().unwrap();
    assert_eq!(third.try_acquire().unwrap().unwrap().slot(), second.slot());
}

#[test]
fn a_reclaim_that_arrives_after_the_release_is_refused() {
    let kinds: [fn(Lock) -> Lock; 3] =
        [|lock| lock, |lock| lock.slots(2), |lock| lock.shared(true)];
    for kind in kinds {
        let site = CrashServer::new();
        let owner = site.gated_client();
        site.lose_later_commits(TTL);
        let lease = kind(lock(&owner)).acquire().unwrap();
        let token = site.sql().text(
            "SELECT token FROM fencelock.sharer UNION SELECT token FROM fencelock.lock WHERE token > ''",
        );
        site.crash();
        // The client's own reclaims have no effect, as if they were still on their way.
        let mut late = site.sql();
        late.run(
            "CREATE SEQUENCE public.reclaims;
            CREATE FUNCTION public.hold_up() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
            BEGIN PERFORM nextval('public.reclaims'); RAISE query_canceled; END $$;
            CREATE TRIGGER hold_up BEFORE UPDATE ON fencelock.lock FOR EACH ROW
            WHEN (current_query() LIKE 'SELECT fencelock.reclaim($1%') EXECUTE FUNCTION public.hold_up()",
        );
        site.open_gate();
        eventually("a reclaim is sent", || {
            late.text("SELECT is_called FROM public.reclaims") == "t"
        });
        lease.release().unwrap();

        let (fence, ttl) = (lease.fence(), TTL.as_millis());
        let reclaim = format!("SELECT fencelock.reclaim('a', '{token}', {fence}, {ttl}, '', 0)");
        assert_eq!(late.text(&reclaim), "0");
        assert!(is_paused(&lock(&site.direct_client())));
    }
}

/// Crashes the server so that the first lease survives, but its release and the grant to the second
/// client are lost. Returns the first fence and the second lease.
fn lose_a_hand_off(site: &CrashServer, [first, second]: [Lock; 2]) -> (u64, Lease) {
    let old = first.acquire().unwrap();
    let waiting = thread::spawn(move || second.acquire().unwrap());
    eventually("the second waits", || site.waiters("a") == 1);
    site.lose_later_commits(TTL);
    old.release().unwrap();
    let lease = waiting.join().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [old.fence()]);
    (old.fence(), lease)
}

#[test]
fn a_lost_hand_off_is_claimed_back() {
    let site = CrashServer::new();
    let clients = [site.gated_client(), site.gated_client()];
    let (_, lease) = lose_a_hand_off(&site, clients.each_ref().map(lock));
    assert_reclaimed(&site, &[&lease]);
    assert_eq!(site.waiters("a"), 0);
    assert_outlasts_the_pause(&site, &lease);
}

/// The second holder may have read what the first would now change.
#[test]
fn a_lease_that_a_crash_has_brought_back_does_not_pass_check() {
    let site = CrashServer::new();
    let clients = [site.gated_client(), site.gated_client()];
    let (old, lease) = lose_a_hand_off(&site, clients.each_ref().map(lock));
    assert!(!site.passes_check("a", old), "before the pause");
    assert!(is_paused(&lock(&site.direct_client())));
    assert!(!site.passes_check("a", old), "in the pause");
    assert_reclaimed(&site, &[&lease]);
}

#[test]
fn a_slot_that_is_claimed_back_has_no_second_owner() {
    let site = CrashServer::new();
    let clients = [site.gated_client(), site.gated_client()];
    let slot = |client| lock(client).slots(2);
    let old = slot(&clients[0]).acquire().unwrap();
    site.lose_later_commits(TTL);
    old.release().unwrap();
    let lease = slot(&clients[1]).acquire().unwrap();
    assert_eq!(lease.slot(), old.slot());
    site.crash();
    assert_eq!(site.fences("a"), [old.fence()]);

    site.open_gate();
    eventually("the slot is claimed back", || site.fences("a").contains(&lease.fence()));
    site.end_pause();
    assert!(site.passes_check("a", lease.fence()));
    assert!(!site.passes_check("a", old.fence()));
}

#[test]
fn a_reader_that_was_released_by_force_claims_nothing_back() {
    let site = CrashServer::new();
    let reader = site.gated_client();
    let lease = lock(&reader).shared(true).acquire().unwrap();
    site.disconnect_clients();
    assert!(site.direct_client().force_release("a").unwrap());
    site.crash();
    assert!(lease.is_held());

    site.open_gate();
    eventually("the lease is lost", || !lease.is_held());
    assert_eq!(site.fences("a"), [0; 0]);
}

/// The lock may have gone to another client since, in a grant that is lost.
#[test]
fn a_grant_that_its_waiter_has_missed_is_not_confirmed_in_the_pause() {
    let site = CrashServer::new();
    use_a_lock(&site);
    let token = "fl1-aaaaaaaaaaaaaaaaaaaaaa";
    let acquire = format!("SELECT fencelock.acquire('a', '{token}', 20000, '', 0, 'c', false)");
    let poll = format!("SELECT fencelock.poll('a', '{{{token}}}', '{{20000}}', 'c', false)");
    let granted = site.sql().text(&acquire);
    assert_eq!(site.sql().text(&poll), granted);
    site.lose_later_commits(TTL);
    site.crash();
    assert!(is_paused(&lock(&site.direct_client())));
    assert_eq!(site.fences("a").len(), 1);
    assert_eq!([acquire, poll].map(|call| site.sql().text(&call)), ["gone"; 2]);
}

#[test]
fn waiters_keep_their_order() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    let lease = lock(&holder).acquire().unwrap();
    site.lose_later_commits(TTL);
    let gates = [(); 3].map(|()| Gate::before(site.server.port()));
    let (served, order) = mpsc::channel();
    for (number, gate) in (1..).zip(&gates) {
        let (waiter, served) = (client_of(&[gate.port]), served.clone());
        thread::spawn(move || {
            let _lease = lock(&waiter).acquire().unwrap();
            served.send(number).unwrap();
        });
        eventually("a waiter is queued", || site.waiters("a") == number);
        gate.shut();
    }
    site.crash();
    assert_eq!(site.waiters("a"), 0);

    for (number, gate) in (1..).zip(gates.iter().rev()) {
        gate.open();
        eventually("it waits again", || site.waiters("a") == number);
    }
    assert_reclaimed(&site, &[&lease]);
    site.end_pause();
    lease.release().unwrap();
    assert_eq!([(); 3].map(|()| order.recv_timeout(HANG_LIMIT).unwrap()), [1, 2, 3]);
}

/// Fails over to a replica that has received the effects of `before`, but not the later grant.
fn assert_survives_failover(before: impl Fn(&CrashServer)) {
    let primary = CrashServer::new();
    drop(primary.direct_client());
    before(&primary);
    let replica = CrashServer::of(primary.server.replica());
    replica.server.cut_off();
    replica.gate().shut();
    let holder = client_of(&[primary.server.port(), replica.gate().port]);
    let lease = lock(&holder).acquire().unwrap();
    primary.server.crash();
    replica.server.promote();
    assert_eq!(replica.fences("a"), [0; 0]);

    let other = client_of(&[primary.server.port(), replica.server.port()]);
    assert!(is_paused(&lock(&other)));
    assert_reclaimed(&replica, &[&lease]);
    assert_outlasts_the_pause(&replica, &lease);
}

/// Makes the last use of locks ten minutes old.
fn age(site: &CrashServer) {
    site.sql().run(
        "UPDATE fencelock.used SET until = until - 600000000;
         UPDATE fencelock.boot SET marked = marked - 600000000",
    );
}

fn use_a_lock(site: &CrashServer) {
    lock(&site.direct_client()).acquire().unwrap().release().unwrap();
}

#[test]
fn a_lease_survives_failover_to_a_replica_that_missed_the_grant() {
    assert_survives_failover(use_a_lock);
}

#[test]
fn a_lease_survives_failover_to_a_replica_that_saw_an_idle_database() {
    assert_survives_failover(|primary| {
        use_a_lock(primary);
        age(primary);
    });
}

#[test]
fn a_lease_survives_failover_to_a_replica_that_saw_no_lock() {
    assert_survives_failover(|primary| {
        assert!(primary.direct_client().inspect("a").unwrap().holder.is_none());
    });
}

/// The second holder may have read data that the first has changed since. Only a forced release lets
/// both believe that they hold the lock.
#[test]
fn a_lease_is_not_claimed_back_after_a_rival_has_written_in_the_pause() {
    let primary = CrashServer::new();
    let replica = CrashServer::of(primary.server.replica());
    let gates = [(); 2].map(|()| Gate::before(replica.server.port()));
    gates.iter().for_each(Gate::shut);
    let first = client_of(&[primary.gate().port, gates[0].port]);
    let forced = lock(&first).acquire().unwrap();
    primary.disconnect_clients();
    replica.server.catch_up_with(&primary.server);
    replica.server.cut_off();
    let second = client_of(&[primary.server.port(), gates[1].port]);
    assert!(second.force_release("a").unwrap());
    let lease = lock(&second).acquire().unwrap();
    primary.server.crash();
    replica.server.promote();

    gates[0].open();
    eventually("the first holder writes", || replica.passes_check("a", forced.fence()));
    forced.release().unwrap();
    gates[1].open();
    eventually("the second has asked", || !lease.is_held() || !replica.fences("a").is_empty());
    assert!(!replica.passes_check("a", lease.fence()));
}

#[test]
fn a_clean_restart_makes_no_pause() {
    let site = CrashServer::new();
    let holder = site.gated_client();
    let lease = lock(&holder).acquire().unwrap();
    site.gate().shut();
    site.server.restart();
    let other = site.direct_client();
    assert!(!is_refused(&other.lock("b")));
    assert!(is_refused(&lock(&other)));
    assert!(site.passes_check("a", lease.fence()));
}

#[test]
fn a_database_that_was_long_idle_makes_no_pause() {
    let site = CrashServer::new();
    use_a_lock(&site);
    age(&site);
    site.crash();
    assert!(!is_refused(&lock(&site.direct_client())));
    // Now locks are in use again.
    site.crash();
    assert!(is_paused(&site.direct_client().lock("b")));
}

/// Each step has its own crash, as a synchronous commit also flushes all earlier commits.
#[test]
fn grants_and_releases_of_a_long_lease_survive_a_crash() {
    let site = CrashServer::new();
    let (first, second) = (site.gated_client(), site.gated_client());
    let survives = |step: &mut dyn FnMut()| {
        site.lose_later_commits(LONG);
        step();
        let row = "SELECT fence, token IS NULL FROM fencelock.lock WHERE name = 'a'";
        let before = site.sql().rows(row);
        site.crash();
        assert_eq!(site.sql().rows(row), before);
        assert!(is_paused(&site.direct_client().lock("b")));
        site.end_pause();
        site.open_gate();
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

/// Aurora keeps unlogged tables across a crash, so the crash would go unnoticed and cause no pause.
#[test]
fn on_aurora_each_grant_waits_for_the_disk() {
    let site = CrashServer::new();
    site.sql().run("CREATE FUNCTION aurora_version() RETURNS text RETURN '15.4.1'");
    let holder = site.gated_client();
    // The second grant of a name takes a faster code path than the first.
    use_a_lock(&site);
    site.lose_later_commits(TTL);
    let lease = lock(&holder).acquire().unwrap();
    site.crash();
    assert_eq!(site.fences("a"), [lease.fence()]);
}
