//! Plans the outages of Redis that a client could fail to get over: a server that refuses writes, is
//! full of the clients' own keys, or vanishes in silence.

use crate::ms;
use crate::plan::{Fault, Feature, Plan, WORK_TIME};
use crate::rng::Rng;

/// The random stream of these choices. It gives none of them to the tests' older seeds, which so
/// keep their faults.
const STREAM: u64 = 34_599_016;

impl Plan {
    /// Adds some of these outages, and the [epilogues](crate::epilogue), to a fifth of the plans for
    /// Redis.
    pub(crate) fn with_outages(mut self) -> Self {
        let mut rng = Rng::new(self.seed, STREAM);
        let is_redis = matches!(self.backend.name, "redis" | "sentinel" | "cluster" | "proxy");
        if !rng.one_in(5) || !is_redis {
            return self;
        }
        // A proxy delivers no messages, and hides the end of a server's connections.
        let is_direct = self.backend.name != "proxy";
        self.features.push(Feature::BriefClients);
        self.features.extend(rng.one_in(2).then_some(Feature::RefusedClient));
        self.features.extend((rng.one_in(4) && is_direct).then_some(Feature::NoChannels));
        self.features.extend((rng.one_in(2) && is_direct).then_some(Feature::SilentHost));
        if rng.one_in(2) {
            self.add_refusal_of_writes(&mut rng);
        }
        if rng.one_in(3) {
            self.add_freeze_through_restart(&mut rng);
        }
        // A step back of the clock would make the leases that fill the server outlast their fault.
        let steps_back = |fault: &Fault| matches!(fault.name, "clock-back" | "clock-jumps");
        if rng.one_in(3) && !self.faults.iter().any(steps_back) {
            self.add_fault("fill-with-leases", 300..15_000, &mut rng);
        }
        for _ in 0..rng.pick(&[0, 0, 1, 3]) * u8::from(is_direct) {
            self.add_fault("vanish", 100..rng.pick(&[1_500, 6_000, 13_000]), &mut rng);
        }
        self
    }

    /// Lets a server refuse writes, and mostly restart meanwhile.
    fn add_refusal_of_writes(&mut self, rng: &mut Rng) {
        let refusal = self.add_fault("refuse-writes", 500..rng.pick(&[3_000, 9_000, 45_000]), rng);
        if !rng.one_in(3) {
            let at = refusal.at + refusal.length * rng.pick(&[0, 0, 1, 2]) / 4;
            let length = rng.millis(20..1_000).min(refusal.length / 2);
            // A fault with the same seed has the same victim.
            self.add_restart(Fault { at, length, ..refusal }, rng);
        }
    }

    /// Freezes a client from before a restart until after it.
    fn add_freeze_through_restart(&mut self, rng: &mut Rng) {
        let freeze = self.add_fault("pause-client", 1_000..rng.pick(&[3_000, 16_000]), rng);
        let at = freeze.at + rng.millis(0..400);
        let length = rng.millis(20..500).min(WORK_TIME.saturating_sub(at));
        self.add_restart(Fault { at, length, seed: rng.bits(), ..freeze }, rng);
    }

    /// Adds a restart with all, old or no data, at the time and with the victim of `fault`.
    fn add_restart(&mut self, fault: Fault, rng: &mut Rng) {
        let name = rng.pick(self.restarts());
        if name == "restart-stale" {
            let at = fault.at.saturating_sub(rng.millis(500..4_000));
            self.insert_fault(Fault { name: "snapshot", at, length: ms(0), ..fault });
        }
        self.insert_fault(Fault { name, ..fault });
    }

    /// The kinds of restart that the rules can judge. Behind a proxy, no client notices old data.
    pub(crate) fn restarts(&self) -> &'static [&'static str] {
        const ALL: &[&str] = &["restart", "restart-empty", "restart-stale"];
        if self.backend.name == "proxy" { &ALL[..2] } else { ALL }
    }
}
