//! Compares the scripts with the oracle on several locks, which some requests acquire, extend or release together.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use crate::compare::{Comparison, START_US, acquire_params, operation};
use crate::locks::{AcquireParams, Change, Client, Features, LockBackend, Op, Owner, Token};
use crate::oracle::Oracle;
use crate::scripted::{LOCKS, Scripted, Server};

/// The parameters of an acquire of several locks.
#[derive(Clone, Debug)]
pub struct SetParams {
    /// The index of each lock in [`LOCKS`], and the claim on it. Only the first claim can wait.
    pub claims: Vec<(usize, AcquireParams)>,
    /// The value and the fixed expiry of all locks, unless the set asks for leases.
    pub fixed: Option<(Owner, Option<i64>)>,
}

impl SetParams {
    /// The value that the lock of this claim stores once it is granted.
    pub(crate) fn value_of(&self, claim: &AcquireParams) -> Owner {
        self.fixed.map_or(Owner::Token(claim.token), |(value, _)| value)
    }

    pub(crate) fn waits(&self) -> bool {
        self.fixed.is_none() && self.claims[0].1.wait
    }
}

/// A step of a sequence on several locks.
#[derive(Clone, Debug)]
pub enum Step {
    /// An operation on the lock with this index, or an event that affects all locks.
    One(usize, Op),
    /// An acquire of several locks.
    Set(SetParams),
    /// The last set is requested again, as after a lost response.
    Repeat,
    /// The last set's tokens claim their locks as offers, with this value and fixed expiry.
    Claim((Owner, Option<i64>)),
    /// The last set's claims are withdrawn.
    Cancel,
    /// The last set's leases are released together. Two of these in a row are a retry.
    Release,
    /// The last set's locks are checked, extended or released together by their values.
    Expire(Change),
}

/// Generates random sequences of steps.
pub fn set_steps() -> impl Strategy<Value = Vec<Step>> {
    let fixed = || {
        let value = select(vec![Owner::Foreign, Owner::Token(Token(8))]);
        (value, select(vec![None, Some(50), Some(5000)]))
    };
    let locks = subsequence((0..LOCKS.len()).collect::<Vec<_>>(), 2..=LOCKS.len());
    let claims = vec(acquire_params(Features::REDIS), LOCKS.len());
    let set = (locks, claims, prop::option::weighted(0.25, fixed()), any::<bool>());
    let change = prop_oneof![
        1 => select(vec![Change::Check, Change::Release]),
        3 => (select(vec![None, Some(50), Some(5000)]), 1_u8..3).prop_map(|(ms, number)| Change::Set(ms, Client(0), number)),
    ];
    let step = prop_oneof![
        16 => (0..LOCKS.len(), operation(Features::REDIS)).prop_map(|(at, op)| Step::One(at, op)),
        3 => (0..LOCKS.len()).prop_map(|at| Step::One(at, Op::ForceRelease)),
        5 => set.prop_map(|(locks, mut claims, fixed, are_alike)| {
            // Only locks with one TTL and one label can take the script's fast path.
            let AcquireParams { ttl, label, .. } = claims[0];
            for claim in claims.iter_mut().filter(|_| are_alike) {
                (claim.ttl, claim.label) = (ttl, label);
            }
            Step::Set(SetParams { claims: locks.into_iter().zip(claims).collect(), fixed })
        }),
        2 => Just(Step::Repeat),
        1 => fixed().prop_map(Step::Claim),
        2 => Just(Step::Cancel),
        2 => Just(Step::Release),
        3 => change.prop_map(Step::Expire),
    ];
    vec(step, 1..60)
}

/// Applies `steps` to an empty server and to new oracles.
///
/// # Errors
/// Fails at the first response that differs.
pub fn compare_sets(backend: &mut Scripted<impl Server>, steps: &[Step]) -> Result<(), String> {
    let mut locks = LOCKS.map(|_| Comparison::new(Features::REDIS));
    backend.set_clock(START_US);
    let mut last = None;
    for (number, step) in steps.iter().enumerate() {
        apply(backend, &mut locks, step, &mut last)
            .map_err(|problem| format!("{:#?}\nOn one lock:\n{problem}", &steps[..=number]))?;
    }
    Ok(())
}

fn apply(
    backend: &mut Scripted<impl Server>,
    locks: &mut [Comparison],
    step: &Step,
    last: &mut Option<SetParams>,
) -> Result<(), String> {
    match step {
        Step::One(lock, op) => return apply_op(backend, locks, *lock, op),
        Step::Set(set) => *last = Some(set.clone()),
        _ => {}
    }
    let Some(set) = last else { return Ok(()) };
    match step {
        Step::Claim(fixed) => set.fixed = Some(*fixed),
        Step::Cancel => {
            return set.claims.iter().try_for_each(|&(lock, AcquireParams { token, .. })| {
                let op = set.fixed.map_or(Op::Cancel(token), |_| Op::CancelFixed(token, false));
                apply_op(backend, locks, lock, &op)
            });
        }
        _ => {}
    }
    let mut oracles: Vec<_> = locks.iter_mut().map(Comparison::begin_step).collect();
    let (expected, actual) = match step {
        Step::Release => (Oracle::release_set(&mut oracles, set), backend.release_set(set)),
        Step::Expire(change) => {
            (Oracle::expire_set(&mut oracles, set, *change), backend.expire_set(set, *change))
        }
        _ => (Oracle::acquire_set(&mut oracles, set), backend.acquire_set(set)),
    };
    for (&(lock, _), (expected, actual)) in set.claims.iter().zip(expected.into_iter().zip(actual))
    {
        locks[lock].check(step, expected, actual)?;
        // The reply says nothing about the locks that were not granted.
        apply_op(backend, locks, lock, &Op::Inspect)?;
    }
    Ok(())
}

fn apply_op(
    backend: &mut Scripted<impl Server>,
    locks: &mut [Comparison],
    index: usize,
    op: &Op,
) -> Result<(), String> {
    backend.lock = index;
    let op = locks[index].clock_step(op).map_or_else(|| op.clone(), Op::Clock);
    let is_for_all = matches!(op, Op::Clock(_) | Op::Listen(..) | Op::Forget);
    let affected = if is_for_all { locks } else { &mut locks[index..=index] };
    affected.iter_mut().try_for_each(|lock| lock.apply(backend, &op))
}
