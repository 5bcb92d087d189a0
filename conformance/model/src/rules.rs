//! The checks that run after every step.

use std::sync::Arc;
use std::time::Duration;

use fencelock::model::{Mode, Moment, Reply, Token, valid_until};

use crate::context::{Rule, RunContext, Seen};
use crate::holders::may_hold_together;
use crate::ledger::Grant;
use crate::server::{L, Server};
use crate::sets::granted_count;
use crate::setting::{ClientConfig, Fault, LINGER};
use crate::tokens::token_number;
use crate::user::Held;
use crate::wire::{ScriptCall, Wire, token_name};
use crate::world::World;

/// The longest time for which a waiter is granted a lock in any setting.
const OFFER: Duration = Duration::from_secs(10);
/// The longest interval between a waiter's polls: a heartbeat with the longest window.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);

impl World {
    /// Adds the new grants to the ledger, and checks their fencing tokens.
    fn record_grants(&mut self, before: &Server, ctx: &mut RunContext) {
        let known = before.grants();
        for record in self.server.grants().into_iter().filter(|grant| !known.contains(grant)) {
            if record.fence <= self.ledger.fence && !self.ledger.fence_may_repeat() {
                let (fence, last) = (record.fence, self.ledger.fence);
                ctx.violate(Rule::Fence, format!("{fence} was granted after {last}"));
            }
            self.ledger.fence = self.ledger.fence.max(record.fence);
            let grant = Grant { token: record.token, fence: record.fence, confirmed_at: self.now };
            self.ledger.grants.push(grant);
            if self.setting.faults.contains(&Fault::Promote) {
                self.replica = Some(before.keyspace().clone());
            }
        }
    }

    /// Checks the effects of a script on the server.
    pub(crate) fn check_script(
        &mut self,
        before: &Server,
        call: &ScriptCall,
        reply: &Reply,
        ctx: &mut RunContext,
    ) {
        self.check_set(before, call, reply, ctx);
        if !call.keys.iter().any(|key| key == L) {
            return;
        }
        self.record_grants(before, ctx);
        self.check_same_token(call, reply, ctx);
        for token in reported_holders(call, reply) {
            self.ledger.record_confirmation(&token, self.now);
        }
        let queue = before.queue();
        let (held, holders) = (before.holders(), self.server.holders());
        for got in holders.iter().filter(|token| !held.contains(token)) {
            let was_queued = queue.iter().any(|entry| entry.token.as_ref() == Some(got));
            let longest = self.now + OFFER + Duration::from_millis(1);
            let is_lease = !self.server.is_fixed() && self.server.holder().is_some();
            if was_queued && is_lease && self.server.lapses().is_none_or(|end| end > longest) {
                ctx.violate(
                    Rule::ShortOffer,
                    format!("{} is granted more than an offer", token_name(got)),
                );
            }
            let mut first = queue.iter().take_while(|entry| entry.token.as_ref() != Some(got));
            // A waiter that cancels does not count as overtaken.
            let leaves = (call.name == "cancel").then(|| call.token(0)).flatten();
            let entered = |token: &Token| holders.contains(token) || leaves.as_ref() == Some(token);
            let passed =
                first.find(|entry| entry.lives && !entry.token.as_ref().is_some_and(entered));
            if let Some(passed) = passed {
                let passed = passed.token.as_ref().map_or_default(token_name);
                let got = token_name(got);
                ctx.violate(Rule::QueueOrder, format!("{got} got the lock before {passed}"));
            }
        }
        // Whether the script walks the queue. A release of a lock that is not held changes nothing,
        // and a server that is out of memory can't grant anything.
        let walks = match call.name {
            "cancel" => true,
            "acquire" | "acquire_fixed" | "poll" => !matches!(reply, Reply::Error(_)),
            "release" => !matches!(reply, Reply::Int(0)),
            "expire" | "expire_set" | "release_set" => !before.is_free() && held != holders,
            _ => false,
        };
        let knows_sharers = !matches!(
            call.name,
            "acquire" | "acquire_fixed" | "release" | "release_set" | "expire" | "expire_set"
        ) || call.token(0).is_some_and(|token| token.mode() != Mode::Exclusive);
        if walks && (knows_sharers || self.server.is_free()) {
            let may_enter = |token: &Token| self.server.has_room_for(token, true);
            let first = self.server.queue().into_iter().find(|entry| entry.lives);
            let first = first.filter(|entry| entry.token.as_ref().is_some_and(may_enter));
            // A waiter that joins behind a head without messages sees that the lock is free, and
            // retries 50 ms later.
            let joins = (call.name == "acquire").then(|| call.token(0)).flatten();
            let left = first
                .filter(|entry| entry.gets_message && (joins.is_none() || entry.token != joins));
            if let Some(left) = left {
                let left = left.token.as_ref().map_or_default(token_name);
                ctx.violate(
                    Rule::HandOver,
                    format!("{} left {left} waiting, although the lock is available", call.name),
                );
            }
        }
        if self.server.queue().is_empty() {
            self.ledger.wanted = None;
        } else if self.ledger.wanted.is_none() || held != holders {
            self.ledger.wanted = Some(self.now);
        }
        self.check_sharers(call, reply, ctx);
        note(call, reply, ctx);
        if queue.iter().any(|entry| !entry.lives) && self.server.queue().len() + 1 < queue.len() {
            ctx.observe(Seen::Skipped);
        }
    }

    /// Checks a lease that a client has just created from a grant.
    pub(crate) fn note_lease(
        &mut self,
        token: &Token,
        fence: u64,
        until: Moment,
        ctx: &mut RunContext,
    ) {
        let name = token_name(token);
        ctx.note(|| format!("    {name} has a lease with fence {fence}"));
        let lingers = owner(token).is_some_and(|c| self.setting.configs[c].lingers);
        let Some(number) = self.ledger.number(token, fence, lingers) else {
            ctx.violate(
                Rule::FencedWrites,
                format!("{name} has the fence {fence}, which was not granted to it"),
            );
            return;
        };
        self.check_deadline(token, until, ctx);
        // This holder may write at any time from now on, and so may earlier holders.
        if let Some((last, seen)) = self.ledger.store
            && !self.ledger.fence_may_repeat()
            && (number > last) != (fence > seen)
            && number != last
        {
            ctx.violate(
                Rule::FencedWrites,
                format!(
                    "the store accepts an older holder's write last: fences {seen} and {fence}"
                ),
            );
        }
        if self.ledger.store.is_none_or(|(last, _)| number > last) {
            self.ledger.store = Some((number, fence));
        }
    }

    pub(crate) fn check_deadline(&self, token: &Token, until: Moment, ctx: &mut RunContext) {
        // A server that loses state may report a token as *queued* after it has granted it. If
        // messages use a separate connection, the grant's message may arrive after that.
        if self.ledger.outside_guarantee && (self.setting.own_listeners || self.setting.resp2) {
            return;
        }
        // A fixed expiry counts from the remaining time that the server reports. `check` verifies it.
        if owner(token).is_some_and(|c| self.setting.configs[c].expiry.is_some()) {
            return;
        }
        let confirmed_at = self.ledger.grants.iter().filter(|grant| grant.token == *token);
        let Some(confirmed_at) = confirmed_at.map(|grant| grant.confirmed_at).max() else { return };
        let ttl_ms = self.setting.ttl_ms_of(owner(token).unwrap_or(usize::MAX));
        let latest = valid_until(confirmed_at, Duration::from_millis(ttl_ms));
        if until > latest {
            let late = until.since(latest);
            ctx.violate(
                Rule::Deadline,
                format!("{} is considered valid for {late:?} too long", token_name(token)),
            );
        }
    }

    /// Checks a release that reported a lease as lost, which was valid until `until`.
    pub(crate) fn check_reported_loss(&self, token: &Token, until: Moment, ctx: &mut RunContext) {
        if !self.ledger.outside_guarantee && self.now < until {
            let name = token_name(token);
            ctx.violate(Rule::NoFalseLoss, format!("{name} was held, but is reported as lost"));
        }
    }

    /// Checks a single attempt that has found the lock taken.
    pub(crate) fn check_busy(&self, ctx: &mut RunContext) {
        let is_alone = matches!(self.setting.configs[..], [ClientConfig { callers: 1, .. }]);
        // A caller that ran too late for two leases gives up without a request.
        if is_alone && !self.ledger.had_fault && !ctx.is_resuming {
            ctx.violate(
                Rule::OwnReleaseSeen,
                "the lock is taken by a lease that this caller has released",
            );
        }
    }

    /// Checks a caller that gets a lingering lock from its own client.
    pub(crate) fn check_sublease(&self, ctx: &mut RunContext) {
        ctx.observe(Seen::Sublease);
        // With delays, the time of this event does not show when the lock was granted.
        let late =
            [Fault::Slow, Fault::Stall].iter().any(|late| self.setting.faults.contains(late));
        if let Some(wanted) = self.ledger.wanted.filter(|_| !late)
            && self.now > wanted + LINGER
        {
            let late = self.now.since(wanted);
            ctx.violate(
                Rule::LingerLimit,
                format!("the lock lingers although others have waited for {late:?}"),
            );
        }
    }

    /// Checks the invariants of the current state.
    pub(crate) fn check(&mut self, ctx: &mut RunContext) {
        let mut believed = Vec::new();
        for c in 0..self.clients.len() {
            let client = &self.clients[c];
            if !client.is_alive() {
                continue;
            }
            for Held { token, until, slot } in self.held(c).into_iter().chain(client.kept(self.now))
            {
                let name = token_name(&token);
                if self.now < until && self.ledger.companions.contains(&token) {
                    self.check_companion(token, ctx);
                } else if self.now < until {
                    believed.push((token.mode(), slot));
                    if !self.ledger.outside_guarantee && !self.server.is_held_by(&token) {
                        ctx.violate(
                            Rule::LeaseKept,
                            format!("{name} is held, but the server has freed the lock"),
                        );
                    }
                } else if !client.is_stalled() {
                    ctx.violate(
                        Rule::ExpiryReported,
                        format!("the lease of {name} has ended, but no loss was reported"),
                    );
                }
            }
            if !client.is_stalled() {
                self.check_waiters(c, ctx);
            }
        }
        let foreign = self.ledger.foreign.filter(|&until| self.now < until);
        if let Some(until) = foreign
            && !self.ledger.outside_guarantee
            && (!self.server.is_foreign()
                || self.server.lapses().is_some_and(|lapse| lapse < until))
        {
            ctx.violate(Rule::LeaseKept, "a foreign holder's lock is cut short");
        }
        if foreign.is_some() {
            believed.push((Mode::Exclusive, 0));
        }
        if believed.len() > 1 && !self.ledger.outside_guarantee {
            ctx.observe(Seen::SeveralHolders);
            if !may_hold_together(&believed) {
                ctx.violate(
                    Rule::Exclusion,
                    format!("conflicting leases are valid at once: {believed:?}"),
                );
            }
        }
        self.check_quiescent(ctx);
    }

    /// Checks the invariants that hold only when nothing is in flight.
    fn check_quiescent(&self, ctx: &mut RunContext) {
        let busy = |wire: &Arc<Wire>| !wire.requests.is_empty() || !wire.replies.is_empty();
        let busy = self.wires.values().any(busy);
        if busy || (0..self.clients.len()).any(|c| self.is_asking(c)) {
            return;
        }
        self.check_confirmed(ctx);
        self.check_admitted(ctx);
        if !self.ledger.allows_leftovers && !self.ledger.outside_guarantee {
            self.check_leftovers(ctx);
        }
    }

    /// Checks that after a failover, no client keeps a lease that the new server lacks.
    fn check_confirmed(&self, ctx: &mut RunContext) {
        let runs = |c: &&usize| self.clients[**c].is_alive() && !self.clients[**c].is_stalled();
        for &c in self.ledger.saw_replaced.iter().filter(runs) {
            for token in self.watched(c).filter(|token| !self.server.is_held_by(token)) {
                let name = token_name(&token);
                let what =
                    format!("{name} is held, but the server that took over does not know it");
                ctx.violate(Rule::FailoverLossReported, what);
            }
        }
    }

    /// Checks that every holder and waiter on the server still belongs to a client.
    fn check_leftovers(&self, ctx: &mut RunContext) {
        let left = |token: &&Token| !self.has_owner(token) && !self.is_lapsing(token);
        for token in self.server.holders().iter().filter(left) {
            ctx.violate(
                Rule::NothingLeftBehind,
                format!("{} holds the lock, but belongs to no caller", token_name(token)),
            );
        }
        for token in self.companion_holders().filter(|token| !self.has_owner(token)) {
            ctx.violate(
                Rule::NothingLeftBehind,
                format!("{} holds a companion, but belongs to no caller", token_name(&token)),
            );
        }
        let strays = self.server.queue().into_iter().filter_map(|entry| entry.token);
        for token in strays.filter(|token| !self.has_owner(token)) {
            ctx.violate(
                Rule::NothingLeftBehind,
                format!("{} is in the queue, but belongs to no caller", token_name(&token)),
            );
        }
    }

    /// Whether a lease has ended for its holder, while the server keeps it for the allowed clock drift.
    fn is_lapsing(&self, token: &Token) -> bool {
        if self.server.is_fixed() {
            let drift = self.setting.ttl() / 100 + Duration::from_millis(3);
            return self.server.lapses().is_some_and(|end| end <= self.now + drift);
        }
        let ttl_ms = self.setting.ttl_ms_of(owner(token).unwrap_or(usize::MAX));
        let confirmed_at = self.ledger.grants.iter().filter(|grant| grant.token == *token);
        let confirmed_at = confirmed_at.map(|grant| grant.confirmed_at).max();
        confirmed_at.is_some_and(|confirmed_at| {
            self.now >= valid_until(confirmed_at, Duration::from_millis(ttl_ms))
        })
    }

    /// Whether a lock without an expiry was left behind for a reason that the guarantee allows.
    pub(crate) fn needs_operator(&self) -> bool {
        let is_endless = !self.server.is_free() && self.server.lapses().is_none();
        let is_excused = |token: Token| self.ledger.excused.contains(&token);
        is_endless
            && (self.ledger.allows_leftovers
                || self.ledger.outside_guarantee
                || self.server.holder().is_some_and(is_excused))
    }

    fn has_owner(&self, token: &Token) -> bool {
        let Some(client) = owner(token).and_then(|owner| self.clients.get(owner)) else {
            return true;
        };
        client.knows(token) || client.keeps(token) || self.ledger.excused.contains(token)
    }
}

/// Records the observations that follow from a script's reply.
fn note(call: &ScriptCall, reply: &Reply, ctx: &mut RunContext) {
    match (call.name, reply) {
        ("release", Reply::Int(2)) => ctx.observe(Seen::HandOver),
        ("admit", Reply::Int(1..)) => ctx.observe(Seen::Admitted),
        ("extend" | "extend_key", Reply::Int(1)) => ctx.observe(Seen::Renewal),
        ("extend" | "extend_key", Reply::Int(0)) => ctx.observe(Seen::Refusal),
        ("poll", _) if !reported_holders(call, reply).is_empty() => ctx.observe(Seen::GrantByPoll),
        ("cancel", Reply::Int(1 | 2)) => ctx.observe(Seen::Withdrawn),
        _ => {}
    }
}

/// The index of the client that owns a token.
fn owner(token: &Token) -> Option<usize> {
    token_number(token).and_then(|number| usize::try_from(number / 1000).ok())
}

/// The tokens that hold the lock according to a reply.
fn reported_holders(call: &ScriptCall, reply: &Reply) -> Vec<Token> {
    let token = |at: usize| call.token(at);
    match (call.name, reply) {
        ("acquire", Reply::Text(_)) | ("extend" | "extend_key", Reply::Int(1)) => {
            token(0).into_iter().collect()
        }
        ("acquire", held) if says_held(held) => token(0).into_iter().collect(),
        ("acquire_set", _) => {
            call.claims().take(granted_count(call, reply)).map(|(_, token)| token).collect()
        }
        ("extend", Reply::List(parts)) => {
            let renewed = parts.iter().enumerate().filter(|(_, part)| **part == Reply::Int(1));
            renewed.filter_map(|(at, _)| token(2 * at)).collect()
        }
        ("poll", Reply::List(parts)) => {
            let held = parts.iter().skip(2).enumerate().filter(|(_, state)| says_held(state));
            held.filter_map(|(at, _)| token(2 + 2 * at)).collect()
        }
        _ => Vec::new(),
    }
}

fn says_held(state: &Reply) -> bool {
    matches!(state, Reply::List(parts)
        if matches!(parts.first(), Some(Reply::Text(word)) if word == b"held"))
}
