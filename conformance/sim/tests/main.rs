//! Runs the simulator: random seeds must break no rule, and each planted bug must be found.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]
#![expect(clippy::print_stdout, reason = "a test names the seed that has found its bug")]

mod default_pause;
mod directed;
mod eviction;
mod invariants;
mod kubernetes;
mod late_requests;
mod outages;
mod pause;
mod pile_ups;
mod planted;
mod planted_seeds;
mod postgres;
mod redis;
mod releases;
mod renewals;
mod sets;
mod slowness;
mod waits;
mod zookeeper;

use fencelock_reference::planted::PlantedBug;
use fencelock_sim::{
    BACKENDS, Backend, Feature, Plan, Rule, Search, run, run_with_timeline, shrink,
};
use fencelock_testserver::report::{BROKEN_PROMISE, seed};

use crate::directed::{assert_no_rule_is_broken, plans};
use crate::planted::{Bug, assert_finds};

/// The number of random seeds, which take about a minute in an unoptimised build.
const RANDOM_RUNS: u64 = 150;

/// Seeds that have found a bug.
const REGRESSIONS: &[(&str, u64, &str)] = &[
    ("cluster", 37, "a lingering lock made another lock lose its fixed expiry"),
    ("redis", 425, "a login that expired while a connection was opened failed the waiters"),
    ("proxy", 1653, "the lookup of a finished job outlasted the acquire's time limit"),
    ("proxy", 1027, "an acquire of several locks leaked a lost lease of a lingering lock"),
    ("sentinel", 113, "a call by token failed when its login had expired"),
    ("zookeeper", 7, "a session that had moved kept its connection"),
    ("zookeeper", 472, "a retried release deleted the next holder's slot"),
    ("zookeeper", 3654, "a client waited for a hung leader until its leases expired"),
    ("pooler", 1008, "a waiter that a fail-over had brought back blocked its lock for good"),
    ("cluster", 11269, "a login that expired during a query of the slot map failed the waiters"),
    ("sentinel", 1_391_999, "a try in the default pause met an outage before the pause's end"),
    ("cluster", 1_390_724, "a wait in the default pause outlasted its timeout on a silent node"),
    ("redis", 1_371_777, "a flaky link made a new client take Redis for a proxy"),
    ("cluster", 1_392_045, "a client without the pause met an evicted lock"),
    ("cluster", 1_396_394, "the record of an evicted lock was deleted"),
    ("cluster", 11969, "a connection for replicas kept its expired login after a reconnect"),
    ("sentinel", 33114, "a connection that waited for replicas outlasted its client"),
    ("zookeeper", 83_812_898, "a waiter lost its place when its follower was cut off"),
    ("pooler", 200_944_700, "a fixed expiry was cut to the length of its offer"),
    (
        "postgres",
        840_761_329,
        "a call by token promised more than the TTL after a step of the clock",
    ),
    ("redis", 732_674_520, "a connection that was opened in an outage was slow to notice silence"),
    ("redis", 888_006_832, "a grant for a waiter's former token cost it its place"),
    ("pooler", 782_140_409, "a retried single attempt whose grant had ended reported a taken lock"),
    ("cluster", 782_144_730, "a holder relied on a former primary's expiry for a chosen token"),
    ("proxy", 782_148_033, "the checks missed that a clock step prolongs a failed detach's lock"),
    ("postgres", 782_141_460, "the checks missed that a client may replace its session in a stall"),
    (
        "proxy",
        782_141_422,
        "a detached lease's token blocked a queue that a late acquire had joined",
    ),
    ("sentinel", 227_365_012, "a refused login after a fail-over left a released lock taken"),
    ("postgres", 44_302_927, "the checks missed a rival's claim that arrived with its cancel"),
    ("postgres", 1_062_039_634, "the checks missed such a claim after a stall"),
    ("redis", 943_235_449, "a late grant message freed the lock of a detached lease"),
    ("proxy", 994_966_384, "a polling waiter whose cancel was overtaken blocked its lock for good"),
    ("proxy", 1_812_529_448, "a close left the grant of a late acquire on a kept connection"),
    ("cluster", 938_171_621, "the checks missed that a slot's move also stops a set of readers"),
    ("cluster", 1_023_007_865, "the checks counted a snapshot's keys in another node's slot"),
    ("cluster", 24_850_647, "two broken connections made a server pass for twemproxy"),
    ("redis", 80_689_711, "a second subscribed connection left a client without the watermark"),
    ("cluster", 6191, "a rotation failed a client that had yet to ask its servers for their kind"),
    ("kubernetes", 108, "a waiter that had watched a dead holder for longer passed an earlier one"),
    ("pooler", 844_078_565, "a waiter that got no request did not give up in a long outage"),
    ("zookeeper", 807_931_555, "a waiter that got no request did not give up in a long outage"),
    ("zookeeper", 5919, "a waiter joined again because the fence offset had just been raised"),
    ("zookeeper", 3_000_413, "an acquire of several locks left one taken whose lease had expired"),
    ("pooler", 3_692_170_267, "the checks blamed an extension for a late copy of a claim"),
    ("redis", 3_692_171_210, "the checks missed that two runs overlapped after a clock step"),
    ("kubernetes", 826_418_680, "the checks did not add up two steps of the clock"),
    ("kubernetes", 826_420_836, "a renewal waited for a new connection while an old one was idle"),
    ("kubernetes", 53_164_133, "the checks expected a watch while it backed off after an outage"),
    ("sentinel", 616_344_604, "a late acquire kept a lock for a TTL after max_hold had freed it"),
    ("zookeeper", 95_994_406, "a watch reported no leader without a new look at the queue"),
    ("zookeeper", 95_995_073, "the checks missed a leader that took over during an inspection"),
    ("proxy", 418_759_568, "a waiter's cancel was given up while the proxy reported an outage"),
    ("zookeeper", 710_687_385, "the checks missed that a new leader prolongs a lost session"),
    ("redis", 586_635_042, "the checks missed that closing can interrupt the marking of a job"),
    ("sentinel", 586_636_503, "the checks missed that closing releases an unconfirmed marker"),
    ("redis", 586_635_940, "a connection that timed out left the next one without flush notices"),
    ("pooler", 586_635_239, "the checks expected a lease from a pool that is slower than its TTL"),
    ("pooler", 586_638_431, "a waiter with a short TTL timed out the polls that it shared"),
    ("pooler", 744_199_057, "the checks missed that a fail-over can bring an old marker back"),
    ("postgres", 1_006_039_571, "the checks missed that a clock step spends a try's token"),
    ("zookeeper", 1_006_043_200, "the release of a lease without a session prolonged a close"),
    ("zookeeper", 1_006_044_183, "the checks missed the slot's node of a client on a flaky link"),
    ("pooler", 1_006_045_013, "the checks missed that a slow call can arrive after its cancel"),
    ("cluster", 271, "a passing error of the history script ended the waits"),
    ("redis", 552, "a renewal restored a lease after its release"),
    ("redis", 601, "a server whose address moved during a reconnect passed for a proxy"),
    ("sentinel", 10_365, "a cancelled attempt kept a silent connection open for a late acquire"),
    ("pooler", 831_000_341, "a due job missed the early end of a recovery pause"),
    ("kubernetes", 830_000_723, "the checks missed that a slow etcd delays a join past its grant"),
    ("proxy", 840_001_105, "the cancel of a first attempt was given up in a proxy's outage"),
    ("redis", 7_100_000_646, "the checks dated the grant of one lock by the wait for another"),
    ("cluster", 7_100_000_663, "a renewal waited for a slot map because an idle lane had broken"),
    ("cluster", 7_200_000_484, "a renewal waited for a slot map although its connection worked"),
    ("cluster", 7_200_000_181, "a release was given up within a lease that was renewed by hand"),
    ("pooler", 7_200_000_622, "the checks left the network's latency out of a request's delay"),
    ("zookeeper", 7_200_000_728, "a response that needed no server prolonged a close"),
    ("postgres", 7_300_000_465, "a response that needed no server prolonged a close"),
    ("pooler", 7_400_000_748, "the checks missed that a grace period can end in a freeze"),
    ("proxy", 7_500_000_099, "a holder relied on the grant to a late copy of its acquire"),
    ("redis", 7_500_000_879, "the checks missed a rival whose timeout was not reported yet"),
    ("zookeeper", 7_700_100_085, "the checks expected a grace period to wait for a lost lease"),
    ("zookeeper", 7_700_700_147, "the checks took the node of a lost session for a waiter's place"),
    ("kubernetes", 7_701_100_074, "a stalled server renewed a lease whose release was given up"),
    ("sentinel", 8_200_100_183, "a resumed acquire of a lingering lock got its timeout again"),
    ("redis", 8_200_100_171, "the release of a lost lease did not cancel its delayed acquire"),
    (
        "zookeeper",
        8_200_200_375,
        "a close gave up the release of a lease that a handshake had prolonged",
    ),
    (
        "pooler",
        8_200_500_321,
        "the checks expected a lease after a grace period had ended in a freeze",
    ),
    ("cluster", 8_300_200_330, "an idle client's try failed long after a fail-over"),
    ("zookeeper", 8_500_100_171, "a release that a close cut short reported a lost lease"),
    ("sentinel", 8_300_400_568, "the checks missed that a try gives up after two ended leases"),
    ("zookeeper", 9_000_200_233, "a waiter joined again after a later write of the fence offset"),
    ("sentinel", 9_000_200_280, "the checks missed a marker from before a step of the clock"),
    ("redis", 9_000_500_926, "the checks missed that a lease was restored between two looks"),
    ("postgres", 9_001_100_012, "the marking of a job waited for a retry without its lease"),
    ("cluster", 9_001_300_549, "the checks counted an outage from within a recovery pause"),
    ("sentinel", 9_001_400_912, "a former place in the queue got the lock behind its release"),
    ("sentinel", 9_001_900_852, "the checks counted an outage from within a recovery pause"),
    ("zookeeper", 9_002_100_310, "a resumed session kept the node of an expired lease for a tick"),
    ("zookeeper", 9_002_400_832, "a reader relied on another's watch, which was never set"),
    ("redis", 12_000_003_291, "a renewal in a recovery pause shortened a sole reader's lease"),
    ("sentinel", 13_000_007_579, "the checks took a fresh grant to an old place for an old lease"),
    ("sentinel", 13_000_017_542, "the checks took a fresh grant to an old place for an old lease"),
    ("pooler", 14_000_002_564, "the checks missed that a kernel resends a dead waiter's heartbeat"),
    ("pooler", 15_000_500_020, "the checks left a burst's TTL out of a dead waiter's heartbeat"),
    ("zookeeper", 16_000_300_325, "a broken connection left a wrong fence in a holder's label"),
    ("zookeeper", 17_000_001_986, "the checks missed that a lost session keeps a forced slot"),
    ("cluster", 18_000_100_257, "the checks gave a silent login less than the connect timeout"),
    ("redis", 19_000_900_202, "the checks expected a notice of a flush after a broken setup"),
    ("cluster", 20_000_300_016, "a login that expired before WAIT gave a permanent error"),
    ("redis", 21_000_001_145, "a check of a slot shortened its lease after a step of the clock"),
    ("proxy", 21_000_003_139, "the checks missed that several faults in a row blocked a reconnect"),
    ("sentinel", 919_055_810, "the checks missed that a lock began to linger during a lock_all"),
    ("sentinel", 2_244_665_536, "the checks missed a force_release of a try's second lock"),
    ("redis", 2_906_108_932, "the checks expected a close to release a lease that had expired"),
    ("sentinel", 35, "a call by token was limited by the fence of another lock of its set"),
    ("cluster", 9_701_505, "the checks gave a late waiter no time for the cancel at its grant"),
    ("cluster", 9_702_105, "the checks missed that a rotation alone can fail a renewal"),
    ("pooler", 9_703_818, "a closing client did not retry a cancel that a rotation had failed"),
    ("redis", 306_821_182, "a set kept its turns after a retry that it shared with another call"),
    ("proxy", 306_825_554, "a set kept its turns after a retry that it shared with another call"),
    ("cluster", 362_826_715, "a retried addition counted twice after the channel's slot had moved"),
    ("redis", 362_783_080, "the checks missed that a try looks up its job before it gives up"),
    ("pooler", 362_832_016, "the checks gave a set's last attempts the time of one request"),
    ("cluster", 362_838_321, "the checks missed that a forced release keeps a silent connection"),
];

#[test]
fn random_seeds_break_no_rule() {
    let mut search = Search::new(seed(), None);
    if let Some((plan, violation)) = search.next_failure(|search| search.runs < RANDOM_RUNS) {
        panic!("{BROKEN_PROMISE} {}", shrink(plan, violation));
    }
    assert!(search.leases > 20 * RANDOM_RUNS, "the clients got only {} leases", search.leases);
    // Faults must not excuse a rule about the periodic job more than once in five times.
    for rule in ["overlap", "fence", "rate", "skip", "marker"] {
        let [checked, excused] =
            ["checked", "excused"].map(|case| search.tally.of(&format!("{rule}: {case}")));
        assert!(checked > 4 * excused, "{rule} is seldom checked:\n{}", search.tally);
    }
}

#[test]
fn seeds_that_found_a_bug_break_no_rule() {
    for &(backend, seed, bug) in REGRESSIONS {
        let plan = Plan::new(seed, Some(Backend::named(backend).unwrap()));
        println!("seed {seed} on {backend} once found that {bug}");
        assert_no_rule_is_broken(std::iter::once(plan));
    }
}

#[test]
fn expired_logins_cost_no_lease_that_waits_for_replicas() {
    let is_exposed =
        |plan: &Plan| ["secret", "min_replicas"].iter().all(|part| plan.to_string().contains(part));
    let plans = plans("sentinel", &[Feature::Bursts, Feature::LongHolds], &[("expire-logins", 11)]);
    assert_no_rule_is_broken(plans.filter(is_exposed).take(5));
}

#[test]
fn a_hung_session_costs_no_lease_of_another_session() {
    let plans =
        plans("zookeeper", &[Feature::Election, Feature::LongHolds], &[("stall-follower", 4)]);
    assert_no_rule_is_broken(plans.take(50));
}

#[test]
fn a_wait_that_ends_in_an_outage_blocks_no_polling_waiter() {
    assert_no_rule_is_broken(plans("proxy", &[], &[("no-new-connections", 12)]).take(30));
}

#[test]
fn a_redirect_to_an_unreachable_node_costs_no_lease_on_another_node() {
    let round = [("fail-over-split", 1), ("no-new-connections", 6)];
    assert_no_rule_is_broken(plans("cluster", &[Feature::LongHolds], &round).take(6));
}

#[test]
fn a_waiter_keeps_its_place_when_its_follower_is_cut_off() {
    let plans = plans("zookeeper", &[Feature::Election], &[("cut-follower", 7)]);
    assert_no_rule_is_broken(plans.take(6));
}

#[test]
fn fences_grow_when_the_clock_steps_back_after_the_records_have_expired() {
    let features = [Feature::Readers, Feature::FixedExpiry, Feature::Linger, Feature::Bursts];
    for backend in ["redis", "cluster", "proxy"] {
        let plans = plans(backend, &features, &[("clock-jumps", 10)]);
        assert_no_rule_is_broken(plans.filter(|plan| !plan.to_string().contains("min_")).take(2));
    }
}

#[test]
fn a_loading_server_behind_a_proxy_gets_no_flood_of_connections() {
    for plan in plans("proxy", &[Feature::Election], &[("restart-empty", 10)]).take(12) {
        let connections = run_with_timeline(&plan).timeline;
        let count = connections.iter().filter(|line| line.ends_with("connects")).count();
        assert!(count < 4_000, "{count} connections in {plan}");
    }
}

#[test]
fn a_flush_is_reported_at_once_after_the_server_has_been_loading() {
    let plan = |seed| Plan::new(seed, Some(Backend::named("redis").unwrap()));
    assert_no_rule_is_broken([1002, 1058, 1102].into_iter().map(plan));
}

#[test]
fn one_seed_gives_one_digest() {
    for &backend in BACKENDS {
        let [plan, other] = [0, 1].map(|seed| Plan::new(seed, Some(backend)));
        let digest = run(&plan).digest;
        assert_ne!(run(&other).digest, digest, "{plan}");
        // Another thread has other keys for its hash maps, and no state from earlier runs.
        let again = std::thread::scope(|scope| scope.spawn(|| run_with_timeline(&plan)).join());
        assert_eq!(again.unwrap().digest, digest, "{plan}");
    }
}

#[test]
fn finds_a_stall_that_skips_the_first_waiter() {
    let plans = plans("redis", &[], &[("short-stall", 2)])
        .map(|plan| Plan { has_long_queue: true, ..plan });
    assert_finds(Bug::Client(PlantedBug::UnsubscribedInStall), Rule::Order, plans.skip(15));
}

#[test]
fn finds_leases_that_are_lost_in_a_cluster_without_new_connections() {
    let plans = plans("cluster", &[Feature::LongHolds], &[("no-new-connections", 8)]);
    assert_finds(Bug::Client(PlantedBug::SilentNodeBlocksAll), Rule::LeaseIsKept, plans);
}
