//! The features that only a third of the seeds use, and their faults: passing leases on, rotating
//! passwords, watches, and campaigns through a long outage.

use std::time::Duration;

use crate::disturbance::Disturbance;
use crate::network::{Hold, HoldKind};
use crate::plan::{Fault, Feature, Plan, WORK_TIME};
use crate::rng::Rng;
use crate::workload::Role;
use crate::world::World;
use crate::{ms, passwords};

/// The random stream of these choices. It gives no extras to the tests' older seeds, which so keep
/// the runs that once found a bug.
const STREAM: u64 = 15_403;

/// Cuts all clients off from all servers.
pub const LONG_OUTAGE: &str = "long-outage";
/// The length of that outage. A wait without `outlast_outage` must give up before its end.
pub const LONG_OUTAGE_TIME: Duration = ms(47_000);

impl Plan {
    /// Adds some of the `supported` features, and their faults, to a third of the plans.
    pub(crate) fn with_extras(mut self, supported: &[Feature]) -> Self {
        let mut rng = Rng::new(self.seed, STREAM);
        if !rng.one_in(3) {
            return self;
        }
        for &feature in supported {
            // A long outage leaves little time for anything else.
            let is_used =
                if feature == Feature::OutlastOutage { rng.one_in(5) } else { !rng.one_in(3) };
            self.features.extend(is_used.then_some(feature));
        }
        if self.has(Feature::Watch) && !self.has(Feature::Election) {
            self.features.push(Feature::Election);
        }
        if self.has(Feature::OutlastOutage) {
            let (at, seed) = (rng.millis(2_000..12_000), rng.bits());
            self.faults.push(Fault { name: LONG_OUTAGE, at, length: LONG_OUTAGE_TIME, seed });
        }
        if self.has(Feature::Credentials) {
            let is_calm = !self.has(Feature::OutlastOutage) && rng.one_in(5);
            if is_calm {
                self.faults.clear();
            }
            for _ in 0..rng.number(2..7) {
                let name = if is_calm { passwords::ROTATION } else { rng.pick(passwords::FAULTS) };
                let longest = rng.pick(&[300, 2_000, 6_000]);
                // A call that never returns delays the next one by 10 s.
                let (at, length) = (rng.millis(0..44_000), rng.millis(0..longest));
                self.faults.push(Fault { name, at, length, seed: rng.bits() });
            }
        }
        self.faults.sort_by_key(|fault| fault.at);
        self
    }

    pub(crate) fn has_extras(&self) -> bool {
        self.backend.deploy(self.seed).extras().iter().any(|&feature| self.has(feature))
    }

    /// Whether a fault whose name begins so has begun between two moments.
    pub(crate) fn has_fault(&self, name: &str, from: Duration, until: Duration) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|fault| fault.name.starts_with(name) && (from..=until).contains(&fault.at))
    }

    /// The further callers of a client.
    pub(crate) fn extra_roles(&self, client: usize) -> Vec<Role> {
        let mut roles = Vec::new();
        if self.has(Feature::Passing) {
            roles.extend([Role::Passer, Role::Adopter, Role::Adopter]);
        }
        if self.has(Feature::Watch) && client < 2 {
            roles.push(Role::Watcher);
        }
        if self.has(Feature::OutlastOutage) {
            let outage = self.faults.iter().find(|fault| fault.name == LONG_OUTAGE);
            let at = outage.map_or(WORK_TIME, |fault| fault.at + ms(1_000));
            roles.extend([true, false].map(|outlasts| Role::Campaigner { at, outlasts }));
        }
        roles
    }
}

impl World<'_> {
    /// Starts a fault of these features. Returns false for any other fault.
    pub(crate) fn inject_extra(&mut self, fault: &Fault) -> bool {
        if fault.name != LONG_OUTAGE && !passwords::FAULTS.contains(&fault.name) {
            return false;
        }
        let (now, length) = (self.io.now, fault.length);
        self.io.note(|| format!("FAULT {} for {length:.0?}", fault.name));
        if fault.name == LONG_OUTAGE {
            let (kind, until) = (HoldKind::Partition, now + length);
            self.io.network.holds.push(Hold { client: None, node: None, kind, until });
            self.io.disturb(Disturbance::outage(now, length));
        } else if let Some(passwords) = &self.io.passwords {
            self.io.disturb(passwords.disturbance(fault));
            if passwords::is_rotation(fault) {
                self.deployment.end_logins(&mut self.io, fault.rng().one_in(2));
            }
        }
        true
    }
}
