//! Callers that accept their lease in a step of its own, and callers of a lock with a fixed expiry. These keep only the
//! lock's token and a deadline, as a drop-in does.

use std::time::Duration;

use fencelock::model::{Moment, Reply, Token, valid_until};
use fencelock::{Expiry, TokenAction};

use super::{CallerState, ClientHost};
use crate::context::{Rule, RunContext, Seen};
use crate::event::CallerId;
use crate::server::L;
use crate::sets::COMPANIONS;
use crate::setting::Fault;
use crate::tokens::LOCK;
use crate::user::Held;
use crate::wire::{Conn, ScriptCall, token_name};
use crate::world::World;

/// The token that callers choose. All choose the same.
pub(crate) const CHOSEN: &str = "job";

/// A lock with a fixed expiry, as its caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FixedLock {
    /// The token of the attempt that took the lock.
    pub(super) attempt: Token,
    /// The stored token; `None` for [`CHOSEN`].
    value: Option<Token>,
    until: Moment,
    /// Whether a change has failed, so that the expiry is unknown.
    is_unsure: bool,
}

impl CallerState {
    pub(super) fn kept(self) -> Option<FixedLock> {
        match self {
            Self::Keeps(kept) | Self::Acts { kept, .. } => Some(kept),
            _ => None,
        }
    }
}

impl ClientHost {
    /// The locks with a fixed expiry that this client's callers rely on at `now`.
    pub(crate) fn kept(&self, now: Moment) -> impl Iterator<Item = Held> {
        let kept = self.callers.iter().filter_map(|caller| caller.state.kept());
        let held = kept.map(|kept| Held { token: kept.attempt, until: kept.until, slot: 0 });
        held.filter(move |held| now < held.until)
    }

    /// Whether one of this client's callers has the lock of this attempt, expired or not.
    pub(crate) fn keeps(&self, attempt: &Token) -> bool {
        let mut kept = self.callers.iter().filter_map(|caller| caller.state.kept());
        kept.any(|kept| kept.attempt == *attempt)
    }
}

impl World {
    fn state(&mut self, who: CallerId) -> &mut CallerState {
        &mut self.client(who.client).callers[usize::from(who.caller)].state
    }

    /// A caller runs again after its grant.
    pub(crate) fn accept(&mut self, who: CallerId, ctx: &mut RunContext) {
        let CallerState::Granted { lease, waits } = *self.state(who) else { return };
        let (now, is_fixed) = (self.now, self.setting.configs[who.client].expiry.is_some());
        let host = self.client(who.client);
        let Some(seen) = host.client.lease(lease) else { return };
        let state = if !host.client.accept(lease, now) {
            ctx.observe(if now < seen.until { Seen::Offer } else { Seen::Resumed });
            let call = host.next_call();
            host.client.resume(lease, call, now);
            CallerState::Wants { call, waits }
        } else if is_fixed {
            let mut companions = Vec::new();
            for companion in host.take_companions(lease) {
                companions.extend(host.client.lease(companion));
                host.client.discard(companion, now);
            }
            let value = Token::parse(host.client.owner_token(lease).as_bytes());
            host.client.discard(lease, now);
            // The rules follow only the model's lock once the server alone keeps a set.
            for companion in &companions {
                self.ledger.excuse(companion.token);
            }
            let until =
                companions.iter().map(|companion| companion.until).fold(seen.until, Moment::min);
            if self.server.holder() == Some(seen.token)
                && !self.server.is_fixed()
                && !self.ledger.outside_guarantee
            {
                ctx.violate(
                    Rule::ShortOffer,
                    format!("{} is only an offer", token_name(&seen.token)),
                );
            }
            CallerState::Keeps(FixedLock { attempt: seen.token, value, until, is_unsure: false })
        } else {
            CallerState::Holds { lease }
        };
        if now >= seen.until && !matches!(state, CallerState::Wants { .. }) {
            let name = token_name(&seen.token);
            ctx.violate(Rule::NoEndedLease, format!("an acquire returns {name}, which has ended"));
        }
        *self.state(who) = state;
        ctx.is_resuming = true;
        self.settle(who.client, ctx);
        ctx.is_resuming = false;
    }

    /// Begins a call by token, if the caller keeps a lock. Until the call ends, the caller relies on the lock for no
    /// longer than `until`.
    fn act(&mut self, who: CallerId, action: TokenAction, until: Moment) -> bool {
        let CallerState::Keeps(mut kept) = *self.state(who) else { return false };
        let takes_sets = self.setting.configs[who.client].takes_sets;
        let (now, host) = (self.now, self.client(who.client));
        let (call, token) = (host.next_call(), kept.value);
        let token = token.as_ref().map_or(CHOSEN.as_bytes(), Token::as_bytes);
        if takes_sets {
            let locks = [LOCK, COMPANIONS[0], COMPANIONS[1]].map(|name| (name, token));
            host.client.token_set_action(call, &locks, Ok(action), None, now);
        } else {
            host.client.token_action(call, (LOCK, token), Ok(action), None, now);
        }
        kept.until = kept.until.min(until);
        let releases = action == TokenAction::Release;
        *self.state(who) = CallerState::Acts { call, kept, since: now, releases };
        true
    }

    /// Returns false if the caller keeps no lock with a fixed expiry.
    pub(super) fn release_by_token(&mut self, who: CallerId) -> bool {
        self.act(who, TokenAction::Release, self.now)
    }

    /// Makes the holder of a fixed expiry change it, or abandon the lock.
    pub(super) fn change_expiry(&mut self, fault: Fault, who: CallerId) {
        let CallerState::Keeps(kept) = *self.state(who) else { return };
        let (now, ttl) = (self.now, self.setting.ttl());
        let set = |time| (TokenAction::Set(Expiry::After(time)), valid_until(now, time));
        let (action, until) = match fault {
            Fault::Abandon => {
                self.ledger.excuse(kept.attempt);
                *self.state(who) = CallerState::Idle;
                return;
            }
            _ if kept.is_unsure => return,
            Fault::Shorten => set(ttl / 2),
            Fault::Prolong => set(ttl * 2),
            Fault::Add => (TokenAction::Add(self.setting.ttl_ms.cast_signed()), Moment::NEVER),
            Fault::Persist => (TokenAction::Set(Expiry::Never), Moment::NEVER),
            Fault::ProlongOutside => return self.prolong_outside(who, kept, ttl * 3),
            _ => return,
        };
        self.act(who, action, until);
    }

    /// Another library's client extends the lock by its token, with a plain PEXPIRE.
    fn prolong_outside(&mut self, who: CallerId, kept: FixedLock, time: Duration) {
        if self.server.holder() == Some(kept.attempt) {
            let words = [b"PEXPIRE", L, &time.as_millis().to_string().into_bytes()];
            self.server.change(|keyspace| keyspace.command(&words));
            *self.state(who) =
                CallerState::Keeps(FixedLock { until: valid_until(self.now, time), ..kept });
        }
    }

    /// Ends a call by token with its result, which is `None` after an error. Returns false for another call.
    pub(super) fn end_action(
        &mut self,
        c: usize,
        call: u32,
        result: Option<(bool, Duration)>,
        ctx: &mut RunContext,
    ) -> bool {
        let Some(caller) = self.client(c).caller_of(call) else { return false };
        let CallerState::Acts { kept, since, releases, .. } = caller.state else { return false };
        caller.state = match result {
            _ if releases => CallerState::Idle,
            Some((true, valid)) => CallerState::Keeps(FixedLock { until: since + valid, ..kept }),
            Some((false, _)) => CallerState::Idle,
            None => CallerState::Keeps(FixedLock { is_unsure: true, ..kept }),
        };
        match result {
            Some((true, _)) => ctx.observe(Seen::ByToken),
            Some((false, _)) => self.check_reported_loss(&kept.attempt, kept.until, ctx),
            None => self.ledger.excuse(kept.attempt),
        }
        true
    }

    /// Injects [`Fault::SameToken`]. No time passes, so that the two expiries are as close as possible.
    pub(crate) fn take_with_same_token(&mut self) {
        let (ttl, is_endless) = (self.setting.ttl_ms.to_string(), self.server.lapses().is_none());
        let words = [b"SET", L, CHOSEN.as_bytes(), b"PX", ttl.as_bytes()];
        self.server.change(|keyspace| keyspace.command(&words[..if is_endless { 3 } else { 5 }]));
        self.ledger.outside_guarantee = true;
        self.ledger.same_token = Some(self.server.lapses().unwrap_or(Moment::NEVER));
    }

    /// Checks that no request of an acquire frees or adopts another library's lock with the same token.
    pub(crate) fn check_same_token(
        &mut self,
        call: &ScriptCall,
        reply: &Reply,
        ctx: &mut RunContext,
    ) {
        if call.name == "expire" {
            // A caller that got its grant acts by the token, as with any library.
            self.ledger.same_token = None;
        }
        if self.ledger.same_token.is_none_or(|until| until <= self.now) {
            return;
        }
        if self.server.keyspace().get(L).as_deref() != Some(CHOSEN.as_bytes()) {
            ctx.violate(Rule::LeaseKept, "another library's lock with the same token is freed");
        }
        if matches!(reply, Reply::List(parts) if parts[0] == Reply::Text(b"fixed".to_vec())) {
            ctx.violate(Rule::Exclusion, "another library's lock with the same token is adopted");
        }
    }

    /// Callers that choose the same token can change each other's locks by a late call, as with any library.
    pub(crate) fn note_shared_token(&mut self, conn: Conn, call: &ScriptCall) {
        let is_chosen = call.name == "expire" && call.args[0] == CHOSEN.as_bytes();
        let is_hit =
            is_chosen && self.server.keyspace().get(L).as_deref() == Some(CHOSEN.as_bytes());
        let is_open = self.wires.get(&conn).is_some_and(|wire| wire.client_open);
        let is_own = |holder: Token| {
            let mut callers = self.clients[conn.client()].callers.iter();
            let acts =
                |state| matches!(state, CallerState::Acts { kept, .. } if kept.attempt == holder);
            is_open && callers.clone().count() == 1 && callers.any(|caller| acts(caller.state))
        };
        if is_hit && !self.server.holder().is_some_and(is_own) {
            self.ledger.outside_guarantee = true;
            // The holder is not notified of that.
            self.ledger.saw_replaced.clear();
        }
    }
}
