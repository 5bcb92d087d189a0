//! The rules, looked at after every step.

use std::sync::Arc;
use std::time::Duration;

use fencelock::model::{Mode, Moment, Reply, Token, valid_until};

use crate::holders::may_hold_together;
use crate::lab::{Lab, Rule, Seen};
use crate::ledger::Grant;
use crate::server::Server;
use crate::setting::{Fault, LINGER, Party};
use crate::tokens::token_number;
use crate::user::Held;
use crate::wire::{ScriptCall, Wire, token_name};
use crate::world::World;

/// The longest time for which a waiter is granted a lock in any setting.
const OFFER: Duration = Duration::from_secs(10);
/// Nobody who waits looks later than this, a heartbeat with the longest window.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(10);

impl World {
    /// Adds the new grants to the ledger, and checks their fencing tokens.
    fn record_grants(&mut self, before: &Server, lab: &mut Lab) {
        let known = before.grants();
        for record in self.server.grants().into_iter().filter(|grant| !known.contains(grant)) {
            if record.fence <= self.ledger.fence && !self.ledger.fence_may_repeat() {
                let (fence, last) = (record.fence, self.ledger.fence);
                lab.broken(Rule::Fence, format!("{fence} was granted after {last}"));
            }
            self.ledger.fence = self.ledger.fence.max(record.fence);
            let grant = Grant { token: record.token, fence: record.fence, said: self.now };
            self.ledger.grants.push(grant);
            if self.setting.faults.contains(&Fault::Promote) {
                self.replica = Some(before.keyspace().clone());
            }
        }
    }

    /// Looks at what a script has done to the server.
    pub(crate) fn look(
        &mut self,
        before: &Server,
        call: &ScriptCall,
        reply: &Reply,
        lab: &mut Lab,
    ) {
        self.record_grants(before, lab);
        for token in told_to_hold(call, reply) {
            self.ledger.said(&token, self.now);
        }
        let queue = before.queue();
        let (held, holders) = (before.holders(), self.server.holders());
        for got in holders.iter().filter(|token| !held.contains(token)) {
            let was_queued = queue.iter().any(|entry| entry.token.as_ref() == Some(got));
            let longest = self.now + OFFER + Duration::from_millis(1);
            let is_lease = !self.server.is_fixed() && self.server.holder().is_some();
            if was_queued && is_lease && self.server.lapses().is_none_or(|end| end > longest) {
                lab.broken(
                    Rule::Offer,
                    format!("{} is granted more than an offer", token_name(got)),
                );
            }
            let mut first = queue.iter().take_while(|entry| entry.token.as_ref() != Some(got));
            // Who leaves is not passed over.
            let leaves = (call.name == "cancel").then(|| call.token(0)).flatten();
            let entered = |token: &Token| holders.contains(token) || leaves.as_ref() == Some(token);
            let passed =
                first.find(|entry| entry.lives && !entry.token.as_ref().is_some_and(entered));
            if let Some(passed) = passed {
                let passed = passed.token.as_ref().map(token_name).unwrap_or_default();
                let got = token_name(got);
                lab.broken(Rule::Order, format!("{got} got the lock before {passed}"));
            }
        }
        // Who gives back what it does not have leaves everything as it is.
        // Nor can a server without memory grant anything to who asks.
        let walks = match call.name {
            "cancel" => true,
            "acquire" | "acquire_fixed" | "poll" => !matches!(reply, Reply::Error(_)),
            "release" => !matches!(reply, Reply::Int(0)),
            "expire" => !before.is_free() && held != holders,
            _ => false,
        };
        let knows_sharers =
            !matches!(call.name, "acquire" | "acquire_fixed" | "release" | "expire")
                || call.token(0).is_some_and(|token| token.mode() != Mode::Exclusive);
        if walks && (knows_sharers || self.server.is_free()) {
            let may_enter = |token: &Token| self.server.has_room_for(token, true);
            let first = self.server.queue().into_iter().find(|entry| entry.lives);
            let first = first.filter(|entry| entry.token.as_ref().is_some_and(may_enter));
            // Who joins before a head that fetches the lock itself is told that it is free, and
            // asks again 50 ms later.
            let joins = (call.name == "acquire").then(|| call.token(0)).flatten();
            let left = first
                .filter(|entry| entry.gets_message && (joins.is_none() || entry.token != joins));
            if let Some(left) = left {
                let left = left.token.as_ref().map(token_name).unwrap_or_default();
                lab.broken(
                    Rule::HandOn,
                    format!("{} left {left} waiting, who may have the lock", call.name),
                );
            }
        }
        if self.server.queue().is_empty() {
            self.ledger.wanted = None;
        } else if self.ledger.wanted.is_none() || held != holders {
            self.ledger.wanted = Some(self.now);
        }
        self.look_at_sharers(call, reply, lab);
        note(call, reply, lab);
        if queue.iter().any(|entry| !entry.lives) && self.server.queue().len() + 1 < queue.len() {
            lab.saw(Seen::Skipped);
        }
    }

    /// A client makes a lease of what it was told.
    pub(crate) fn note_lease(&mut self, token: &Token, fence: u64, until: Moment, lab: &mut Lab) {
        let name = token_name(token);
        lab.note(|| format!("    {name} has a lease with fence {fence}"));
        let lingers = owner(token).is_some_and(|c| self.setting.parties[c].lingers);
        let Some(number) = self.ledger.number(token, fence, lingers) else {
            lab.broken(
                Rule::Store,
                format!("{name} has the fence {fence}, which was not granted to it"),
            );
            return;
        };
        self.check_deadline(token, until, lab);
        // Its holder may write at any time from here on, and so may those before it.
        if let Some((last, seen)) = self.ledger.store
            && !self.ledger.fence_may_repeat()
            && (number > last) != (fence > seen)
            && number != last
        {
            lab.broken(
                Rule::Store,
                format!(
                    "of the fences {seen} and {fence}, the store takes the older holder's last"
                ),
            );
        }
        if self.ledger.store.is_none_or(|(last, _)| number > last) {
            self.ledger.store = Some((number, fence));
        }
    }

    pub(crate) fn check_deadline(&self, token: &Token, until: Moment, lab: &mut Lab) {
        // A server that forgets may say *queued* of a token that it had granted, and where messages
        // do not come with the answers, that of the grant may come after it.
        if self.ledger.beyond && (self.setting.own_listeners || self.setting.resp2) {
            return;
        }
        // A fixed expiry counts from what the server says is left, which `check` compares with the server.
        if owner(token).is_some_and(|c| self.setting.parties[c].expiry.is_some()) {
            return;
        }
        let said = self.ledger.grants.iter().filter(|grant| grant.token == *token);
        let Some(said) = said.map(|grant| grant.said).max() else { return };
        let ttl_ms = self.setting.ttl_ms_of(owner(token).unwrap_or(usize::MAX));
        let latest = valid_until(said, Duration::from_millis(ttl_ms));
        if until > latest {
            let late = until.since(latest);
            lab.broken(
                Rule::Deadline,
                format!("{} is believed for {late:?} too long", token_name(token)),
            );
        }
    }

    /// The holder of a lease that was valid until then is told at its release that it was lost.
    pub(crate) fn check_told(&self, token: &Token, until: Moment, lab: &mut Lab) {
        if !self.ledger.beyond && self.now < until {
            let name = token_name(token);
            lab.broken(Rule::Truth, format!("{name} was held, and is told to have been lost"));
        }
    }

    /// A single attempt has found the lock taken.
    pub(crate) fn check_busy(&self, lab: &mut Lab) {
        let is_alone = matches!(self.setting.parties[..], [Party { callers: 1, .. }]);
        if is_alone && !self.ledger.troubled {
            lab.broken(Rule::Own, "the lock is taken by a lease that this caller has released");
        }
    }

    /// A caller gets the lock from its own client.
    pub(crate) fn check_turn(&self, lab: &mut Lab) {
        lab.saw(Seen::Part);
        // What is late itself does not tell when the lock was granted.
        let late =
            [Fault::Slow, Fault::Stall].iter().any(|late| self.setting.faults.contains(late));
        if let Some(wanted) = self.ledger.wanted.filter(|_| !late)
            && self.now > wanted + LINGER
        {
            let late = self.now.since(wanted);
            lab.broken(Rule::Turns, format!("it stays here although others wait for {late:?}"));
        }
    }

    /// Looks at a state.
    pub(crate) fn check(&mut self, lab: &mut Lab) {
        let mut believed = Vec::new();
        for c in 0..self.clients.len() {
            let client = &self.clients[c];
            if !client.is_alive() {
                continue;
            }
            for Held { token, until, slot } in self.held(c).into_iter().chain(client.kept(self.now))
            {
                let name = token_name(&token);
                if self.now < until {
                    believed.push((token.mode(), slot));
                    if !self.ledger.beyond && !self.server.is_held_by(&token) {
                        lab.broken(
                            Rule::LeaseTimes,
                            format!("{name} is held, but the server has let it go"),
                        );
                    }
                } else if !client.is_stalled() {
                    lab.broken(
                        Rule::Told,
                        format!("the lease of {name} is over, and nobody was told"),
                    );
                }
            }
            if !client.is_stalled() {
                self.check_waiters(c, lab);
            }
        }
        let foreign = self.ledger.foreign.filter(|&until| self.now < until);
        if let Some(until) = foreign
            && !self.ledger.beyond
            && (!self.server.is_foreign()
                || self.server.lapses().is_some_and(|lapse| lapse < until))
        {
            lab.broken(Rule::LeaseTimes, "a foreign holder's lock is cut short");
        }
        if foreign.is_some() {
            believed.push((Mode::Exclusive, 0));
        }
        if believed.len() > 1 && !self.ledger.beyond {
            lab.saw(Seen::Together);
            if !may_hold_together(&believed) {
                lab.broken(Rule::Exclusion, format!("these hold at once: {believed:?}"));
            }
        }
        self.check_rest(lab);
    }

    /// What must be in order when nothing is on its way.
    fn check_rest(&self, lab: &mut Lab) {
        let busy = |wire: &Arc<Wire>| !wire.requests.is_empty() || !wire.replies.is_empty();
        let busy = self.wires.values().any(busy);
        if busy || (0..self.clients.len()).any(|c| self.is_asking(c)) {
            return;
        }
        self.check_confirmed(lab);
        self.check_let_in(lab);
        if !self.ledger.untidy && !self.ledger.beyond {
            self.check_left(lab);
        }
    }

    /// Whoever believes to hold the lock has asked the server that took over.
    fn check_confirmed(&self, lab: &mut Lab) {
        let runs = |c: &&usize| self.clients[**c].is_alive() && !self.clients[**c].is_stalled();
        // An offer is checked by its claim, and a lock with a fixed expiry is not watched at all.
        let is_watched = |c: &&usize| self.setting.parties[**c].expiry.is_none();
        for &c in self.ledger.saw_replaced.iter().filter(runs).filter(is_watched) {
            let held = self.held(c).into_iter();
            for lease in held.filter(|lease| !self.server.is_held_by(&lease.token)) {
                let name = token_name(&lease.token);
                let what =
                    format!("{name} is held, but the server that took over does not know it");
                lab.broken(Rule::FailedOver, what);
            }
        }
    }

    /// What stands at the server is somebody's.
    fn check_left(&self, lab: &mut Lab) {
        let left = |token: &&Token| !self.is_somebodys(token) && !self.is_lapsing(token);
        for token in self.server.holders().iter().filter(left) {
            lab.broken(Rule::Rest, format!("{} holds the lock for nobody", token_name(token)));
        }
        let strays = self.server.queue().into_iter().filter_map(|entry| entry.token);
        for token in strays.filter(|token| !self.is_somebodys(token)) {
            lab.broken(Rule::Rest, format!("{} is in the queue for nobody", token_name(&token)));
        }
    }

    /// Whether a lease is over for its holder, while the server has it for as long as clocks may run apart.
    fn is_lapsing(&self, token: &Token) -> bool {
        if self.server.is_fixed() {
            let drift = self.setting.ttl() / 100 + Duration::from_millis(3);
            return self.server.lapses().is_some_and(|end| end <= self.now + drift);
        }
        let ttl_ms = self.setting.ttl_ms_of(owner(token).unwrap_or(usize::MAX));
        let said = self.ledger.grants.iter().filter(|grant| grant.token == *token);
        let said = said.map(|grant| grant.said).max();
        said.is_some_and(|said| self.now >= valid_until(said, Duration::from_millis(ttl_ms)))
    }

    /// Whether a lock without an expiry was left behind for a reason that the promise excuses.
    pub(crate) fn needs_operator(&self) -> bool {
        let is_endless = !self.server.is_free() && self.server.lapses().is_none();
        let is_excused = |token: Token| self.ledger.excused.contains(&token);
        is_endless
            && (self.ledger.untidy
                || self.ledger.beyond
                || self.server.holder().is_some_and(is_excused))
    }

    fn is_somebodys(&self, token: &Token) -> bool {
        let Some(client) = owner(token).and_then(|owner| self.clients.get(owner)) else {
            return true;
        };
        client.knows(token) || client.keeps(token) || self.ledger.excused.contains(token)
    }
}

/// What a script has done that must be seen.
fn note(call: &ScriptCall, reply: &Reply, lab: &mut Lab) {
    match (call.name, reply) {
        ("release", Reply::Int(2)) => lab.saw(Seen::HandOn),
        ("admit", Reply::Int(1..)) => lab.saw(Seen::LetIn),
        ("extend" | "extend_key", Reply::Int(1)) => lab.saw(Seen::Renewal),
        ("extend" | "extend_key", Reply::Int(0)) => lab.saw(Seen::Refusal),
        ("poll", _) if !told_to_hold(call, reply).is_empty() => lab.saw(Seen::GrantByPoll),
        ("cancel", Reply::Int(1 | 2)) => lab.saw(Seen::Withdrawn),
        _ => {}
    }
}

/// Whose token it is.
fn owner(token: &Token) -> Option<usize> {
    token_number(token).and_then(|number| usize::try_from(number / 1000).ok())
}

/// The tokens that a reply says hold the lock.
fn told_to_hold(call: &ScriptCall, reply: &Reply) -> Vec<Token> {
    let token = |at: usize| call.token(at);
    match (call.name, reply) {
        ("acquire", Reply::Text(_)) | ("extend" | "extend_key", Reply::Int(1)) => {
            token(0).into_iter().collect()
        }
        ("acquire", held) if says_held(held) => token(0).into_iter().collect(),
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
