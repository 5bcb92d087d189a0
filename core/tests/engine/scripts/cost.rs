//! The exact commands that each script runs, so that any added cost is noticed. If you save commands,
//! update the figures here and in `bench/results/other.md`.

use super::lua;
use super::stage::{DAY, Listener, Stage, TTL, non_waiting, request};

/// Returns the commands that the server ran during `work`, with their counts, sorted by name.
fn commands_run(stage: &Stage, work: impl FnOnce()) -> Vec<String> {
    let _: () = stage.send("CONFIG RESETSTAT");
    work();
    let stats: String = stage.send("INFO commandstats");
    let mut commands_run: Vec<String> = stats
        .lines()
        .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="))
        // Drop the subcommand after `|`, which Redis 6.2 doesn't report.
        .map(|(name, rest)| (name.split('|').next().unwrap(), rest.split(',').next().unwrap()))
        // The test itself sends these commands.
        .filter(|(name, _)| !["config", "script"].contains(name))
        .map(|(name, calls)| format!("{name} {calls}"))
        .collect();
    commands_run.sort_unstable();
    commands_run
}

/// Loads the scripts, makes "a" hold the lock, and queues a subscribed waiter for each name.
fn lock_with_waiters(names: &[String]) -> (Stage, Vec<Listener>) {
    let stage = Stage::with_watermark();
    stage.acquire(&non_waiting("a")).fence();
    let waiting = names.iter().map(|name| stage.queued(&request(name))).collect();
    stage.release(&request("nobody"));
    (stage, waiting)
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("w{number}")).collect()
}

#[test]
fn an_uncontended_pair_costs_nine_commands() {
    let stage = Stage::with_watermark();
    let pair = || {
        stage.acquire(&request("a")).fence();
        assert_eq!(stage.release(&request("a")), 1);
    };
    pair();
    assert_eq!(
        commands_run(&stage, pair),
        ["del 1", "evalsha 2", "exists 2", "get 1", "pexpire 1", "set 3", "time 1"]
    );
}

#[test]
fn a_waiter_costs_the_same_however_many_wait() {
    for others in [1, 10, 100] {
        let (stage, _waiting) = lock_with_waiters(&names(others));
        let join = commands_run(&stage, || _ = stage.acquire(&request("last")).place());
        let known = "evalsha 1, exists 1, get 2, hget 2, hmget 1, hset 2, pexpire 2, pttl 1, \
                     pubsub 1, time 1, zadd 1, zcard 1, zrange 2, zrank 1";
        assert_eq!(join.join(", "), known, "behind {others}");
    }
}

#[test]
fn a_hand_off_costs_the_same_however_many_wait() {
    for waiting in [2, 10, 100] {
        let (stage, _waiting) = lock_with_waiters(&names(waiting));
        let hand_off = commands_run(&stage, || assert_eq!(stage.release(&non_waiting("a")), 2));
        let known = "evalsha 1, exists 1, get 1, hdel 1, hget 2, publish 1, pubsub 1, set 3, \
                     time 1, zrange 1, zrem 1";
        assert_eq!(hand_off.join(", "), known, "to one of {waiting}");
    }
}

#[test]
fn a_renewal_costs_few_commands() {
    let stage = Stage::with_watermark();
    stage.acquire(&request("a")).fence();
    let renew = || assert_eq!(stage.extend(&request("a"), TTL), 1);
    // This renewal also extends the record, which the next one then need not do.
    let _: () = stage.send("PEXPIRE F 60000");
    renew();
    let _: () = stage.send("PEXPIRE L 5000");
    assert_eq!(commands_run(&stage, renew), ["evalsha 1", "get 2", "pexpire 1", "pttl 1"]);
}

#[test]
fn a_restored_slot_costs_the_same_however_many_are_held() {
    // The server gets the slots in any order: the first one here leaves gaps for the next ones.
    let stage = Stage::new();
    let restore = |slot: u16| {
        let mut command = stage.command(lua::reclaim(), 6);
        command.arg(format!("fl1-{slot:-<22}:200")).arg(DAY).arg(7).arg(slot).arg("");
        command.arg(stage.now_ms() + DAY).arg("extend");
        assert_eq!(stage.call(&command).unwrap(), redis::Value::Int(2));
    };
    restore(50);
    for slot in (0..50).chain(51..100) {
        let commands = commands_run(&stage, || restore(slot)).join(", ");
        assert!(!commands.contains("zrange"), "slot {slot} reads all holders: {commands}");
    }
    restore(102);
    let mut gaps = redis::cmd("ZRANGEBYSCORE");
    gaps.arg(&stage.keys()[4]).arg(0).arg(1023);
    let gaps: Vec<String> = redis::from_redis_value(stage.call(&gaps).unwrap()).unwrap();
    assert_eq!(gaps, ["free100", "free101"]);
}
