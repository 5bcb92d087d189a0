use super::*;

const PERIOD: u64 = 60_000;
const START: u64 = 1_767_225_600_000;

/// A store with one job, whose runs take no time.
#[derive(Default)]
struct Job {
    /// The marker's label, and when it was written.
    marker: Option<(String, u64)>,
}

fn marker(label: &str, now: u64) -> Holder {
    Holder {
        id: "marker".into(),
        foreign: false,
        fence: Some(1),
        ttl: None,
        remaining: None,
        held: Some(Duration::from_secs(7)),
        label: label.into(),
        slot: 0,
        seen_at: Some(now * 1000),
    }
}

impl Job {
    fn call(&mut self, period: u64, now: u64) -> bool {
        let marker = self.marker.as_ref().map(|(label, written)| Holder {
            held: now.checked_sub(*written).map(Duration::from_millis),
            ..marker(label, START + now)
        });
        let run = Run::of(Duration::from_millis(period), marker.as_ref(), (START + now) * 1000);
        run.map(|run| self.marker = Some((run.marker_label("host"), now))).is_some()
    }
}

/// Returns the times of the runs for timers with these phases, in 10,000 periods.
fn runs(phases: &[u64], jitter: u64) -> Vec<u64> {
    let ticks = (0..10_000).flat_map(|tick| phases.iter().map(move |phase| tick * PERIOD + phase));
    let delayed = |(number, at): (u64, u64)| at + number.pow(2) * 7919 % jitter;
    let mut calls: Vec<_> = (0..).zip(ticks).map(delayed).collect();
    calls.sort_unstable();
    let mut job = Job::default();
    calls.retain(|&now| job.call(PERIOD, now));
    calls
}

#[test]
fn aligned_timers_run_each_tick_once_if_they_jitter_by_less_than_half_a_period() {
    for hosts in [1, 3] {
        let ticks = runs(&vec![0; hosts], PERIOD / 2 - 1).into_iter().map(|at| at / PERIOD);
        assert!(ticks.eq(0..10_000), "{hosts} hosts");
    }
}

#[test]
fn shifted_timers_run_once_per_period() {
    let everywhere: Vec<_> = (0..20).map(|host| host * PERIOD / 20).collect();
    for phases in [&[0, PERIOD / 2][..], &[0, PERIOD / 3, PERIOD - 1], &everywhere] {
        let runs = runs(phases, 600);
        assert!((10_000..=10_001).contains(&runs.len()), "{} runs: {phases:?}", runs.len());
        assert!(runs.windows(2).all(|two| two[1] - two[0] >= PERIOD / 2));
    }
}

#[test]
fn missed_periods_are_not_made_up() {
    let mut job = Job::default();
    assert!(job.call(PERIOD, 0) && job.call(PERIOD, 10 * PERIOD));
    assert!(!job.call(PERIOD, 10 * PERIOD + PERIOD / 2 - 1));
}

#[test]
fn a_shorter_period_or_a_clock_that_was_set_back_does_not_stop_the_job() {
    let mut job = Job::default();
    assert!(job.call(1440 * PERIOD, 0) && job.call(PERIOD, PERIOD));
    assert!(job.call(PERIOD, 100 * PERIOD) && job.call(PERIOD, 40 * PERIOD));
    assert!(!job.call(PERIOD, 40 * PERIOD + 1));
}

#[test]
fn callers_with_different_periods_each_keep_their_distance_to_the_last_run() {
    for periods in [[PERIOD, 2 * PERIOD], [5 * PERIOD, PERIOD], [PERIOD, 1440 * PERIOD]] {
        let (mut job, mut last, mut runs) = (Job::default(), None, 0);
        for now in (0..100 * PERIOD).step_by(1000) {
            for period in periods.into_iter().filter(|&period| job.call(period, now)) {
                assert!(
                    last.replace(now).is_none_or(|last| now - last >= period / 2),
                    "{periods:?}"
                );
                runs += 1;
            }
        }
        assert!((99..=101).contains(&runs), "{runs} runs: {periods:?}");
    }
}

#[test]
fn an_unreadable_marker_is_replaced() {
    for label in ["", "host", "every=1 due=soon host", "every=1 due=18446744073709551615 host"] {
        let run = Run::of(Duration::from_millis(PERIOD), Some(&marker(label, START)), 0).unwrap();
        assert_eq!((run.next_due, run.replaces.as_deref()), (START + PERIOD, Some("marker")));
    }
}

#[test]
fn the_last_success_keeps_any_label() {
    let run = Run::of(Duration::from_millis(PERIOD), None, START * 1000).unwrap();
    let last = LastSuccess::of(&marker(&run.marker_label("web 1 due=5"), START)).unwrap();
    assert_eq!((&*last.host, whole_ms(last.period)), ("web 1 due=5", PERIOD));
    assert_eq!(whole_ms(last.at), START - 7000);
}
