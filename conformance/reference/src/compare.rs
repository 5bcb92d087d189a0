//! Applies the same operations to the oracle and to a backend, and compares their responses.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use fencelock_testserver::report;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner};

use crate::locks::{
    AcquireParams, Change, Client, Features, LockBackend, Notification, Op, Owner, Response, Token,
    TokenStatus,
};
use crate::oracle::Oracle;

/// The clock at the start of every sequence, in µs since 1970.
pub const START_US: i64 = 1_764_000_000_123_456;

/// A backend's response that differs from the oracle's, with a trace of all steps up to it.
#[derive(Debug)]
pub struct Disagreement(String);

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Maps the oracle's fences to a backend's. A backend may skip a fence for an abandoned grant, so
/// the numbers may differ, but they must give the same guarantees.
#[derive(Default)]
struct FenceMap {
    by_oracle_fence: BTreeMap<i64, i64>,
    /// The greatest fence that the backend must still remember.
    last: i64,
    /// The number of grants since the last reset. With `peak_us`, the latest time since then, it
    /// bounds how far the backend may skip ahead.
    grants: i64,
    peak_us: i64,
}

impl FenceMap {
    /// Records a pair of fences, and describes the problem if the backend's is not acceptable.
    fn check_pair(
        &mut self,
        oracle_fence: i64,
        actual: i64,
        now_us: i64,
        exact: bool,
    ) -> Option<String> {
        if exact && actual != oracle_fence {
            return Some(format!("the fence is {actual}, not {oracle_fence}"));
        }
        if let Some(known) = self.by_oracle_fence.get(&oracle_fence) {
            return (*known != actual).then(|| format!("the grant's fence was {known}"));
        }
        self.grants += 1;
        let problem = if actual < now_us {
            Some(format!("the fence {actual} is behind the clock, {now_us}"))
        } else if actual <= self.last {
            Some(format!("the fence {actual} does not follow {}", self.last))
        } else if !(oracle_fence..=oracle_fence.max(self.peak_us) + 2 * self.grants)
            .contains(&actual)
        {
            Some(format!("the fence {actual} is too far from {oracle_fence}"))
        } else {
            None
        };
        self.last = actual;
        self.by_oracle_fence.insert(oracle_fence, actual);
        problem
    }
}

/// Extracts the fences from a response and its notifications, and leaves zeros in their place.
fn take_fences(response: &mut Response, notifications: &mut [Notification]) -> Vec<i64> {
    // One request can offer a lock and then claim it, so the notification's fence comes first.
    let is_notification_first = matches!(response, Response::Fixed(..));
    let of_response: Vec<&mut i64> = match response {
        Response::Held(fence)
        | Response::Fixed(fence, _)
        | Response::Inspected { grant: Some((fence, ..)), .. } => vec![fence],
        Response::Polled(_, states) => states
            .iter_mut()
            .filter_map(|state| match state {
                TokenStatus::Held(fence) => Some(fence),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    };
    let of_notifications = notifications.iter_mut().map(|notification| &mut notification.fence);
    let mut fences: Vec<_> =
        of_response.into_iter().chain(of_notifications).map(std::mem::take).collect();
    if is_notification_first {
        fences.rotate_left(1);
    }
    fences
}

/// Applies `ops` to the backend and to a new oracle. The backend must be empty.
///
/// # Errors
/// Fails at the first response that differs.
pub fn compare(backend: &mut impl LockBackend, ops: &[Op]) -> Result<(), Disagreement> {
    let mut comparison = Comparison::new(backend.features());
    backend.set_clock(START_US);
    ops.iter().try_for_each(|op| comparison.apply(backend, op)).map_err(Disagreement)
}

/// The comparison of one lock with its oracle.
pub(crate) struct Comparison {
    oracle: Oracle,
    features: Features,
    known: FenceMap,
    trace: String,
}

impl Comparison {
    pub(crate) fn new(features: Features) -> Self {
        let oracle = Oracle::new(START_US, features);
        Self { oracle, features, known: FenceMap::default(), trace: String::new() }
    }

    /// By how many µs an operation moves the clock; `None` if it is not about the clock.
    pub(crate) fn clock_step(&self, op: &Op) -> Option<i64> {
        match op {
            Op::Clock(by) => Some(*by),
            Op::ToExpiry(by) => {
                Some(self.oracle.next_expiry().map_or(0, |at| at + by - self.oracle.now_us()))
            }
            _ => None,
        }
    }

    /// Updates the bounds for the next fence, and returns the oracle for the next step.
    pub(crate) fn begin_step(&mut self) -> &mut Oracle {
        // Once the last grant is forgotten, it no longer constrains the next fence.
        if !self.oracle.has_record() {
            self.known.by_oracle_fence.clear();
            self.known.last = 0;
        }
        self.known.peak_us = self.known.peak_us.max(self.oracle.now_us());
        &mut self.oracle
    }

    pub(crate) fn apply(&mut self, backend: &mut impl LockBackend, op: &Op) -> Result<(), String> {
        if let Some(by) = self.clock_step(op) {
            if self.features.clock_steps_back || by > 0 {
                self.oracle.set_clock(self.oracle.now_us() + by);
                backend.set_clock(self.oracle.now_us());
            }
            let at = self.begin_step().now_us() - START_US;
            let _ = writeln!(self.trace, "{op:?}: it is {at} µs");
            return Ok(());
        }
        let expected = self.begin_step().step(op);
        if matches!(op, Op::Forget | Op::ForgetRecord) {
            self.known = FenceMap::default();
        }
        self.check(op, expected, backend.step(op))?;
        // An acquire that leaves the lock free may have recorded an abandoned grant. That shows
        // only if a foreign client takes the lock with the old record's value, so drop the record.
        if matches!(op, Op::Acquire(_)) && self.oracle.is_free_after_fixed_expiry() {
            self.oracle.step(&Op::ForgetRecord);
            backend.step(&Op::ForgetRecord);
            self.known = FenceMap::default();
        }
        Ok(())
    }

    /// Compares the oracle's result of a step with the backend's.
    pub(crate) fn check(
        &mut self,
        step: &dyn fmt::Debug,
        mut expected: (Response, Vec<Notification>),
        mut actual: (Response, Vec<Notification>),
    ) -> Result<(), String> {
        let Self { oracle, features, known, trace } = self;
        let _ = writeln!(trace, "{step:?}\n    -> {expected:?}");
        let shown = format!("{actual:?}");
        let expected_fences = take_fences(&mut expected.0, &mut expected.1);
        let actual_fences = take_fences(&mut actual.0, &mut actual.1);
        if actual != expected {
            return Err(format!("{trace}    but {shown}"));
        }
        for (&oracle_fence, actual) in expected_fences.iter().zip(actual_fences) {
            let problem =
                known.check_pair(oracle_fence, actual, oracle.now_us(), features.exact_fences);
            if let Some(problem) = problem {
                return Err(format!("{trace}    but {shown}\n{problem}"));
            }
        }
        Ok(())
    }
}

fn token() -> impl Strategy<Value = Token> {
    (0_u8..5).prop_map(Token)
}

fn client() -> impl Strategy<Value = Client> {
    (0_u8..3).prop_map(Client)
}

/// Returns the client that owns a token. A client owns several.
fn client_of(token: Token) -> Client {
    Client(token.0 % 3)
}

fn ttl() -> impl Strategy<Value = i64> {
    select(vec![50, 1000, 1000, 10_000, 10_000, 86_400_000])
}

fn window() -> impl Strategy<Value = i64> {
    select(vec![3000, 10_000, 30_000])
}

pub(crate) fn acquire_params(features: Features) -> impl Strategy<Value = AcquireParams> {
    let notified_share = if features.polling_waiters { 0.8 } else { 1.0 };
    let params = (
        (token(), ttl(), prop::bool::weighted(0.8), window()),
        (
            select(vec![0, 0, 0, 1, 3]),
            prop::bool::weighted(notified_share),
            select(vec!["", "a b"]),
        ),
    );
    params.prop_map(move |((token, ttl, wait, window), (ticket, is_notified, label))| {
        let client = client_of(token);
        // Shrinking can produce `false` even with a weight of 1.0.
        let is_notified = is_notified || !features.polling_waiters;
        AcquireParams { token, client, ttl, wait, window, ticket, is_notified, label }
    })
}

fn poll() -> impl Strategy<Value = Op> {
    (client(), window(), vec((token(), ttl()), 1..4)).prop_map(|(client, window, waiters)| {
        let mut own: Vec<_> =
            waiters.into_iter().filter(|(token, _)| client_of(*token) == client).collect();
        if own.is_empty() {
            own.push((Token(client.0), 1000));
        }
        Op::Poll(client, window, own)
    })
}

/// Generates fixed-expiry operations. With only two attempts, requests often hit their own lock.
fn fixed_expiry() -> impl Strategy<Value = Op> {
    // Token 8 stands for a random value, as no attempt uses it.
    let value = || select(vec![Owner::Foreign, Owner::Foreign, Owner::Token(Token(8))]);
    let attempt = || (0_u8..2).prop_map(Token);
    let expiry = || select(vec![None, Some(50), Some(5000)]);
    let change = prop_oneof![
        select(vec![Change::Check, Change::Touch, Change::Release, Change::ReleaseWithLimit]),
        (select(vec![-5000, -10, 1000]), 0_u8..3).prop_map(|(ms, number)| Change::Add(ms, number)),
        (expiry(), 0_u8..2, 1_u8..3).prop_map(|(ms, by, number)| Change::Set(
            ms,
            Client(by),
            number
        )),
    ];
    let changed = prop_oneof![2 => value(), 1 => token().prop_map(Owner::Token)];
    prop_oneof![
        2 => (attempt(), value(), expiry()).prop_map(|(by, value, ms)| Op::AcquireFixed(by, value, ms)),
        1 => (attempt(), prop::bool::ANY).prop_map(|(by, is_release)| Op::CancelFixed(by, is_release)),
        3 => (changed, change).prop_map(|(value, change)| Op::Expire(value, change)),
    ]
}

/// Generates random sequences of the operations that a backend supports.
pub fn sequence(features: Features) -> impl Strategy<Value = Vec<Op>> {
    vec(operation(features), 1..100)
}

pub(crate) fn operation(features: Features) -> impl Strategy<Value = Op> {
    let clock = prop_oneof![
        4 => (0_i64..3000).prop_map(Op::Clock),
        3 => (0_i64..20_000_000).prop_map(Op::Clock),
        1 => (0_i64..150_000_000).prop_map(Op::Clock),
        1 => select(vec![-1, -1000, -70_000_000, -3_600_000_000, 500_000_000_000, 700_000_000_000])
            .prop_map(Op::Clock),
        4 => select(vec![-1001, -1000, -1, 0, 1]).prop_map(Op::ToExpiry),
    ];
    let foreign = prop_oneof![
        select(vec![None, Some(50), Some(5000)]).prop_map(Op::ForeignTake),
        Just(Op::ForeignRelease),
    ];
    let listen = (client(), prop::bool::weighted(0.7));
    let listen = listen.prop_map(|(client, listens)| Op::Listen(client, listens));
    let evict = select(vec![Op::ForgetRecord, Op::Delete, Op::Delete]);
    // `Inspect` replaces an operation that the backend does not support.
    let or_inspect = |known: bool, op: BoxedStrategy<Op>| {
        if known { op } else { Just(Op::Inspect).boxed() }
    };
    prop_oneof![
        12 => acquire_params(features).prop_map(Op::Acquire),
        5 => poll(),
        8 => token().prop_map(Op::Release),
        1 => Just(Op::ForceRelease),
        3 => token().prop_map(Op::Cancel),
        3 => (token(), ttl()).prop_map(|(token, ttl)| Op::Extend(token, ttl)),
        2 => Just(Op::Inspect),
        8 => clock,
        5 => or_inspect(features.listeners, listen.boxed()),
        1 => or_inspect(features.data_loss, Just(Op::Forget).boxed()),
        1 => or_inspect(features.eviction, evict.boxed()),
        2 => or_inspect(features.foreign_clients, foreign.boxed()),
        12 => or_inspect(features.fixed_expiries, fixed_expiry().boxed()),
    ]
}

/// Returns `cases`, or ten times as many if `FENCELOCK_LONG` is set.
pub fn cases(cases: u32) -> u32 {
    if std::env::var_os("FENCELOCK_LONG").is_some() { cases * 10 } else { cases }
}

/// Runs a property test, and prints its seed and the smallest failing input.
///
/// # Panics
/// Panics if the test fails for any input.
pub fn check<S: Strategy>(cases: u32, values: &S, test: impl Fn(S::Value) -> Result<(), String>) {
    let seed = report::seed();
    #[expect(clippy::print_stdout, reason = "a failure must be repeatable")]
    {
        println!("FENCELOCK_SEED={seed}, {cases} sequences");
    }
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    // proptest also fails at a panic, such as that of a server that did not start in time.
    let has_disagreed = Cell::new(false);
    let run =
        |value| test(value).inspect_err(|_| has_disagreed.set(true)).map_err(TestCaseError::fail);
    match TestRunner::new_with_rng(config, rng).run(values, run) {
        Ok(()) => {}
        Err(proptest::test_runner::TestError::Fail(trace, _)) => {
            if has_disagreed.get() {
                let name = std::thread::current().name().unwrap_or("reference").to_owned();
                let log = report::save_log(&name, trace.message());
                let summary = format!("{name}: a backend differs from the reference");
                report::broken_promise(&summary, &format!("FENCELOCK_SEED={seed}"), &log);
            }
            panic!("FENCELOCK_SEED={seed}:\n{trace}")
        }
        Err(other) => panic!("FENCELOCK_SEED={seed}: {other}"),
    }
}
