//! What happens after the usual callers have come to rest: single visitors check that the servers
//! clean up, that a pause ends, that an idle holder notices a new host, and that a refused client
//! backs off.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::ms;
use crate::plan::{Fault, Feature};
use crate::rng::Rng;
use crate::violation::Rule;
use crate::workload::{IDLE_HOLD, Role, visited_lock};
use crate::world::World;

/// The first of the two random streams of these choices.
const STREAM: u64 = 15;
/// How long a brief client lives, which is less than the shortest recovery pause.
const BRIEF_LIFE: Duration = ms(1_000);
/// How often a brief client starts. The shortest pause ends while none is running.
const BRIEF_PERIOD: Duration = ms(1_250);
/// How long the servers refuse an idle client.
const REFUSAL_TIME: Duration = ms(60_000);
/// For how many seconds at the end of that refusal the client's connections are counted.
const COUNTED_SECONDS: u32 = 20;
/// After how long a client may walk through all slots again.
const WALK_INTERVAL: Duration = ms(5_500);
/// How long a restart takes.
const RESTART_TIME: Duration = ms(100);

impl World<'_> {
    /// Has a running client try a lock on each primary, twice. That must sweep all ended leases.
    pub(crate) fn try_further_locks(&mut self) {
        for _ in 0..2 {
            self.visit_each_primary();
            self.run_until(self.io.now + WALK_INTERVAL);
        }
        self.await_visitors();
    }

    /// Runs the epilogues that the plan has. No client runs before or after.
    pub(crate) fn run_epilogues(&mut self) {
        let mut rng = Rng::new(self.plan.seed, STREAM);
        let restart = rng.pick(self.plan.restarts());
        if self.plan.has(Feature::BriefClients) {
            self.run_brief_clients(restart);
        }
        if self.plan.has(Feature::SilentHost) {
            self.run_silent_host(&mut Rng::new(self.plan.seed, STREAM + 1));
        }
        if self.plan.has(Feature::RefusedClient) {
            self.run_refused_client(&mut rng);
        }
    }

    /// Restarts the servers, and then runs one brief client after another. None of them sees both the
    /// start and the end of the recovery pause, which must end all the same.
    fn run_brief_clients(&mut self, restart: &'static str) {
        self.inject_into_each_primary(restart, RESTART_TIME);
        self.run_until(self.io.now + RESTART_TIME * 2);
        let clients_in_pause = if self.plan.has(Feature::RecoveryPause) { 9 } else { 1 };
        for number in 0..clients_in_pause + 2 {
            let expected = self.history.leases + self.deployment.primaries() as u64;
            let start = self.io.now;
            self.visit_each_primary();
            self.run_until(start + BRIEF_LIFE);
            self.end_processes();
            self.run_until(start + BRIEF_PERIOD);
            if number >= clients_in_pause && self.history.leases < expected {
                let message = format!("brief client {number} after {restart} gets no free lock");
                return self.io.fail(Rule::Recovery, None, message);
            }
        }
    }

    /// Lets a host vanish under a holder that sends only its renewals. As soon as a new host answers, a
    /// new process asks for the same lock. The usual clients are too busy for this: their next request
    /// reveals the new host.
    fn run_silent_host(&mut self, rng: &mut Rng) {
        let is_long = rng.one_in(2) && !self.plan.has(Feature::RecoveryPause);
        let ttl = if is_long { ms(48_000) } else { ms(10_000) };
        self.visits += 1;
        self.add_visitor(0, Role::IdleHolder(self.visits, ttl));
        self.next_look = self.io.now;
        let end = self.io.now + IDLE_HOLD;
        self.run_until(self.io.now + rng.millis(3_000..18_000));
        let length = ttl * rng.pick(&[1, 5, 10, 15, 25]) / 100 + rng.millis(0..900);
        self.inject_into(
            self.deployment.primary_of_lock(&visited_lock(self.visits)),
            "vanish",
            length,
        );
        self.run_until(self.io.now + length);
        self.add_visitor(self.hosts.len() - 1, Role::Rival(self.visits));
        self.run_until(end);
        self.await_visitors();
        self.end_processes();
    }

    /// Refuses an idle client that has a done marker to restore. Afterwards the job must still count as
    /// done, and the client must get locks again.
    fn run_refused_client(&mut self, rng: &mut Rng) {
        let refusals = ["refuse-logins", "refuse-writes", "become-replica"];
        // Only a single server's clients have no other primary to turn to.
        let refusal = rng.pick(&refusals[..if self.plan.backend.name == "redis" { 3 } else { 2 }]);
        self.add_visitor(0, Role::LastJob);
        self.await_visitors();
        let end = self.io.now + REFUSAL_TIME;
        self.inject_into_each_primary(refusal, REFUSAL_TIME);
        if refusal == "refuse-writes" {
            self.inject_into_each_primary("restart-empty", RESTART_TIME);
        }
        self.run_until(end.saturating_sub(ms(1_000) * COUNTED_SECONDS));
        let earlier = self.io.network.sockets.len();
        self.run_until(end);
        self.check_back_off(refusal, earlier);
        self.add_visitor(self.hosts.len() - 1, Role::LastJob);
        self.visit_each_primary();
        self.await_visitors();
        self.end_processes();
    }

    /// Checks the number of connections to each node, beyond the `earlier` ones of the run.
    fn check_back_off(&mut self, refusal: &str, earlier: usize) {
        // In an outage, a client must be back within the recovery pause of a second. So it tries twice
        // a second, and each try may take two connections. A refused login is not so urgent.
        let each_second = if refusal == "refuse-logins" { 1 } else { 4 };
        let mut counts = BTreeMap::new();
        for socket in &self.io.network.sockets[earlier..] {
            *counts.entry(socket.node).or_insert(0) += 1;
        }
        let count = counts.into_values().max().unwrap_or(0);
        if count > each_second * COUNTED_SECONDS {
            let message = format!(
                "an idle client opens {count} connections to one node in the last \
                 {COUNTED_SECONDS} s of {refusal}"
            );
            self.io.fail(Rule::NoWaste, None, message);
        }
    }

    fn inject_into_each_primary(&mut self, name: &'static str, length: Duration) {
        for primary in 0..self.deployment.primaries() {
            self.inject_into(primary, name, length);
        }
    }

    fn inject_into(&mut self, primary: usize, name: &'static str, length: Duration) {
        // A fault's first choice is its victim.
        let mut fault = Fault { name, at: self.io.now, length, seed: 0 };
        while fault.rng().index(self.deployment.primaries()) != primary {
            fault.seed += 1;
        }
        self.inject(&fault);
    }

    fn visit_each_primary(&mut self) {
        (0..self.deployment.primaries()).for_each(|primary| self.visit(primary));
    }

    /// Has the first client acquire a lock of a primary that nobody has used before.
    fn visit(&mut self, primary: usize) {
        self.visits += 1;
        while self.deployment.primary_of_lock(&visited_lock(self.visits)) != primary {
            self.visits += 1;
        }
        self.add_visitor(0, Role::Visitor(self.visits));
    }

    fn add_visitor(&mut self, client: usize, role: Role) {
        let (host, mut context) = self.host(client);
        host.add_visitor(role, &mut context);
    }

    /// Lets the time pass after which a visitor without its lock has broken a rule.
    fn await_visitors(&mut self) {
        self.run_until(self.io.now + self.profile.recovery + ms(2_000));
    }

    fn end_processes(&mut self) {
        for client in 0..self.hosts.len() {
            let (host, mut context) = self.host(client);
            host.stop(&mut context, Duration::MAX);
        }
    }
}
