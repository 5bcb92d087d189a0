//! Passwords that rotate: which ones the servers accept, and what the clients' function returns.

use std::time::Duration;

use fencelock::Credentials;

use crate::defect::Defect;
use crate::disturbance::Disturbance;
use crate::ms;
use crate::plan::{Fault, Plan};
use crate::rng::Rng;

/// The function returns a new password for a while, and then the servers end the old logins.
pub const ROTATION: &str = "rotate-password";
/// The servers end the old logins, and the function has the new password only at the fault's end.
const LATE_ROTATION: &str = "rotate-password-late";
const SLOW: &str = "slow-credentials";
/// The function fails.
pub const FAILING: &str = "failing-credentials";
/// The calls that begin during the fault never return.
const HUNG: &str = "hung-credentials";
pub(crate) const FAULTS: &[&str] = &[ROTATION, ROTATION, LATE_ROTATION, SLOW, FAILING, HUNG];

/// How each password begins. Its number follows.
pub(crate) const PREFIX: &str = "rotating-password-";
/// The shortest time for which two passwords are valid. A client reuses a result for 250 ms.
const MIN_OVERLAP: Duration = ms(400);
/// How long a client waits for a call of the function before it makes another.
const CALL_TIMEOUT: Duration = ms(10_100);

/// The passwords of a run. They follow from its plan, and so have no state.
#[derive(Debug)]
pub(crate) struct Passwords {
    faults: Vec<Fault>,
    /// Whether the run has no other fault than [`ROTATION`], so that no lease may be lost.
    is_calm: bool,
    defect: Option<Defect>,
    rng: Rng,
}

/// The result of a call of the function, and when the host gets it.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) at: Duration,
    pub(crate) call: u32,
    pub(crate) result: Result<Credentials, String>,
}

pub(crate) fn is_rotation(fault: &Fault) -> bool {
    [ROTATION, LATE_ROTATION].contains(&fault.name)
}

impl Passwords {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            faults: plan.faults.clone(),
            is_calm: plan.faults.iter().all(|fault| fault.name == ROTATION),
            defect: plan.defect,
            rng: Rng::new(plan.seed, 5),
        }
    }

    fn rotations(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(|fault| is_rotation(fault))
    }

    /// The number of the oldest password that the servers accept.
    pub(crate) fn oldest_valid(&self, now: Duration) -> usize {
        self.rotations().filter(|fault| fault.at <= now).count()
    }

    /// The password that the function finds at its source.
    fn at_source(&self, now: Duration) -> String {
        let is_published = |fault: &Fault| match fault.name {
            ROTATION => fault.at <= now + fault.length.max(MIN_OVERLAP),
            _ => fault.at + fault.length <= now,
        };
        let published = (1..).zip(self.rotations()).filter(|(_, fault)| is_published(fault));
        let newest = published.last().filter(|_| self.defect != Some(Defect::PasswordKept));
        format!("{PREFIX}{}", newest.map_or(0, |(number, _)| number))
    }

    /// Calls the function. Returns `None` if the call never returns.
    pub(crate) fn call(&mut self, call: u32, now: Duration) -> Option<Answer> {
        let prompt = now + self.rng.millis(0..20);
        let end_of = |name| {
            let faults = self.faults.iter().filter(|fault| fault.name == name && fault.at <= now);
            faults.map(|fault| fault.at + fault.length).max().filter(|end| now < *end)
        };
        if end_of(HUNG).is_some() || self.defect == Some(Defect::CredentialsNotPassed) {
            return None;
        }
        let password = self.at_source(now);
        let result = match end_of(FAILING) {
            None => Ok(Credentials::new("", password)),
            Some(_) if self.defect == Some(Defect::PasswordInFailure) => Err(password),
            Some(_) => Err("the vault is sealed".to_owned()),
        };
        Some(Answer { at: end_of(SLOW).unwrap_or(prompt), call, result })
    }

    /// What a fault of the passwords may cost.
    pub(crate) fn disturbance(&self, fault: &Fault) -> Disturbance {
        let (from, end) = (fault.at, fault.at + fault.length);
        if !is_rotation(fault) {
            let until = if fault.name == HUNG { end + CALL_TIMEOUT } else { end };
            return Disturbance { from, until, blocks_connections: true, ..Disturbance::default() };
        }
        let outage = match fault.name {
            // The last refused result is reused for a while, and the next retry takes up to 1 s.
            LATE_ROTATION => fault.length + ms(1_500),
            _ if self.is_calm => Duration::ZERO,
            _ => ms(300),
        };
        // A client notices that its login has ended only at its next request.
        let until = end + ms(10_000);
        Disturbance { until, fails_requests: true, ..Disturbance::outage(from, outage) }
    }
}

/// Whether a password is the one with the number `oldest`, or a later one.
pub(crate) fn is_valid(password: &[u8], oldest: usize) -> bool {
    let number = std::str::from_utf8(password).ok().and_then(|text| text.strip_prefix(PREFIX));
    number.and_then(|number| number.parse().ok()).is_some_and(|number: usize| number >= oldest)
}
