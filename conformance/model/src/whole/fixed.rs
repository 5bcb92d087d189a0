//! Callers that accept their lease in a step of its own, and callers of a lock with a fixed expiry. These keep only the
//! lock's token and a deadline, as a drop-in does.

use std::time::Duration;

use fencelock::model::{Moment, Token, valid_until};
use fencelock::{Expiry, TokenAction};

use super::{Doing, Whole};
use crate::event::Who;
use crate::lab::{Lab, Rule, Seen};
use crate::server::L;
use crate::setting::Fault;
use crate::tokens::LOCK;
use crate::user::Held;
use crate::wire::{Conn, ScriptCall, token_name};
use crate::world::World;

/// The token that callers choose. All choose the same.
pub(crate) const CHOSEN: &str = "job";

/// A lock with a fixed expiry, as its caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Kept {
    /// The token of the attempt that took the lock.
    pub(super) attempt: Token,
    /// The stored token; `None` for [`CHOSEN`].
    value: Option<Token>,
    until: Moment,
    /// Whether a change has failed, so that the expiry is unknown.
    is_unsure: bool,
}

impl Doing {
    pub(super) fn kept(self) -> Option<Kept> {
        match self {
            Self::Keeps(kept) | Self::Acts { kept, .. } => Some(kept),
            _ => None,
        }
    }
}

impl Whole {
    /// The locks with a fixed expiry on which its callers rely at this moment.
    pub(crate) fn kept(&self, now: Moment) -> impl Iterator<Item = Held> {
        let kept = self.callers.iter().filter_map(|caller| caller.doing.kept());
        let held = kept.map(|kept| Held { token: kept.attempt, until: kept.until, slot: 0 });
        held.filter(move |held| now < held.until)
    }

    /// Whether one of its callers has the lock of this attempt, expired or not.
    pub(crate) fn keeps(&self, attempt: &Token) -> bool {
        let mut kept = self.callers.iter().filter_map(|caller| caller.doing.kept());
        kept.any(|kept| kept.attempt == *attempt)
    }
}

impl World {
    fn doing(&mut self, who: Who) -> &mut Doing {
        &mut self.client(who.client).callers[usize::from(who.caller)].doing
    }

    /// A caller runs again after its grant.
    pub(crate) fn accept(&mut self, who: Who, lab: &mut Lab) {
        let Doing::Granted { lease, waits } = *self.doing(who) else { return };
        let (now, is_fixed) = (self.now, self.setting.parties[who.client].expiry.is_some());
        let whole = self.client(who.client);
        let Some(seen) = whole.client.lease(lease) else { return };
        let doing = if !whole.client.accept(lease, now) {
            lab.saw(if now < seen.until { Seen::Offer } else { Seen::Resumed });
            let call = whole.next_call();
            whole.client.resume(lease, call, now);
            Doing::Wants { call, waits }
        } else if is_fixed {
            let value = Token::parse(whole.client.owner_token(lease).as_bytes());
            whole.client.discard(lease, now);
            if self.server.holder() == Some(seen.token)
                && !self.server.is_fixed()
                && !self.ledger.beyond
            {
                lab.broken(Rule::Offer, format!("{} is only an offer", token_name(&seen.token)));
            }
            Doing::Keeps(Kept { attempt: seen.token, value, until: seen.until, is_unsure: false })
        } else {
            Doing::Holds { lease }
        };
        if now >= seen.until && (waits || is_fixed) && !matches!(doing, Doing::Wants { .. }) {
            let name = token_name(&seen.token);
            lab.broken(Rule::Fresh, format!("an acquire returns {name}, which has ended"));
        }
        *self.doing(who) = doing;
        self.settle(who.client, lab);
    }

    /// Begins a call by token, if the caller keeps a lock. Until the call ends, the caller relies on the lock for no
    /// longer than `until`.
    fn act(&mut self, who: Who, action: TokenAction, until: Moment) -> bool {
        let Doing::Keeps(mut kept) = *self.doing(who) else { return false };
        let (now, whole) = (self.now, self.client(who.client));
        let (call, token) = (whole.next_call(), kept.value);
        let token = token.as_ref().map_or(CHOSEN.as_bytes(), Token::as_bytes);
        whole.client.token_action(call, (LOCK, token), Ok(action), None, now);
        kept.until = kept.until.min(until);
        let releases = action == TokenAction::Release;
        *self.doing(who) = Doing::Acts { call, kept, since: now, releases };
        true
    }

    /// Returns false if the caller keeps no lock with a fixed expiry.
    pub(super) fn release_by_token(&mut self, who: Who) -> bool {
        self.act(who, TokenAction::Release, self.now)
    }

    /// The keeper of a lock changes its expiry, or forgets the lock.
    pub(super) fn change_expiry(&mut self, fault: Fault, who: Who) {
        let Doing::Keeps(kept) = *self.doing(who) else { return };
        let (now, ttl) = (self.now, self.setting.ttl());
        let set = |time| (TokenAction::Set(Expiry::After(time)), valid_until(now, time));
        let (action, until) = match fault {
            Fault::Abandon => {
                self.ledger.excuse(kept.attempt);
                *self.doing(who) = Doing::Idle;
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
    fn prolong_outside(&mut self, who: Who, kept: Kept, time: Duration) {
        if self.server.holder() == Some(kept.attempt) {
            let words = [b"PEXPIRE", L, &time.as_millis().to_string().into_bytes()];
            self.server.change(|keyspace| keyspace.command(&words));
            *self.doing(who) = Doing::Keeps(Kept { until: valid_until(self.now, time), ..kept });
        }
    }

    /// Ends a call by token with its result, which is `None` after an error. Returns false for another call.
    pub(super) fn end_action(
        &mut self,
        c: usize,
        call: u32,
        result: Option<(bool, Duration)>,
        lab: &mut Lab,
    ) -> bool {
        let Some(caller) = self.client(c).caller_of(call) else { return false };
        let Doing::Acts { kept, since, releases, .. } = caller.doing else { return false };
        caller.doing = match result {
            _ if releases => Doing::Idle,
            Some((true, valid)) => Doing::Keeps(Kept { until: since + valid, ..kept }),
            Some((false, _)) => Doing::Idle,
            None => Doing::Keeps(Kept { is_unsure: true, ..kept }),
        };
        match result {
            Some((true, _)) => lab.saw(Seen::ByToken),
            Some((false, _)) => self.check_told(&kept.attempt, kept.until, lab),
            None => self.ledger.excuse(kept.attempt),
        }
        true
    }

    /// Callers that choose the same token can change each other's locks by a late call, as with any library.
    pub(crate) fn note_shared_token(&mut self, conn: Conn, call: &ScriptCall) {
        let is_chosen = call.name == "expire" && call.args[0] == CHOSEN.as_bytes();
        let is_hit =
            is_chosen && self.server.keyspace().get(L).as_deref() == Some(CHOSEN.as_bytes());
        let is_open = self.wires.get(&conn).is_some_and(|wire| wire.open_here);
        let is_own = |holder: Token| {
            let mut callers = self.clients[conn.client()].callers.iter();
            let acts = |doing| matches!(doing, Doing::Acts { kept, .. } if kept.attempt == holder);
            is_open && callers.clone().count() == 1 && callers.any(|caller| acts(caller.doing))
        };
        if is_hit && !self.server.holder().is_some_and(is_own) {
            self.ledger.beyond = true;
            // The holder is not notified of that.
            self.ledger.saw_replaced.clear();
        }
    }
}
