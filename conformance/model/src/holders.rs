//! The holders of the lock as the server records them, and the invariants of shared locks and slots.

use std::sync::Arc;

use fencelock::model::{Mode, Reply, Token};
use fencelock_reference::keyspace::Data;

use crate::context::{Rule, RunContext};
use crate::server::{L, Record, Server};
use crate::wire::{ScriptCall, token_name};
use crate::world::World;

const H: &[u8] = b"{a}:fl:h";
const I: &[u8] = b"{a}:fl:i";
/// A score in `H` is the lease's end in ms times this number, plus the slot.
const SLOTS: i64 = 1024;

/// One holder of a shared lock or a slot.
#[derive(Clone, Copy, Debug)]
struct Sharer {
    token: Token,
    /// The end of the lease, in ms of the server's clock.
    ends: i64,
}

impl Server {
    /// The mode in which the lock is shared; `None` if it is free or has a single holder.
    fn shared_as(&self) -> Option<Mode> {
        match self.keyspace().get(L)?.as_ref() {
            b"fl1-=:r" => Some(Mode::Shared),
            b"fl1-=:s" => Some(Mode::Slots(0)),
            _ => None,
        }
    }

    /// The sharers of the lock. Expired ones stay in the list until a waiter needs their place.
    fn sharers(&self) -> Vec<Sharer> {
        let Some(Data::Zset(entries)) = self.keyspace().entry(H).map(|entry| &entry.data) else {
            return Vec::new();
        };
        let shared = entries.iter().filter(|_| self.shared_as().is_some());
        let read = |(score, member): &(i64, Arc<[u8]>)| {
            Some(Sharer { token: Token::parse(member)?, ends: score / SLOTS })
        };
        shared.filter_map(read).collect()
    }

    /// All current holders, except foreign ones.
    pub(crate) fn holders(&self) -> Vec<Token> {
        if let Some(alone) = self.holder() {
            return vec![alone];
        }
        let now = self.keyspace().now_ms();
        self.sharers().iter().filter(|one| one.ends >= now).map(|one| one.token).collect()
    }

    pub(crate) fn is_held_by(&self, token: &Token) -> bool {
        self.holders().contains(token)
    }

    /// The grants that the server remembers, in the order of their fences.
    pub(crate) fn grants(&self) -> Vec<Record> {
        let mut grants: Vec<Record> = self.record().into_iter().collect();
        if self.shared_as().is_some()
            && let Some(Data::Hash(infos)) = self.keyspace().entry(I).map(|entry| &entry.data)
        {
            grants.extend(infos.iter().filter_map(|(token, info)| {
                let fence = std::str::from_utf8(info).ok()?.split(' ').next()?.parse().ok()?;
                // A fence of 0 marks a holder whose grant was not recorded.
                (fence > 0).then_some(Record { token: Token::parse(token)?, fence })
            }));
        }
        grants.sort_by_key(|grant| grant.fence);
        grants
    }

    /// Whether this token could be granted the lock at the head of the queue. An expired sharer frees
    /// its place only when a request asks for it (`is_asked`).
    pub(crate) fn has_room_for(&self, token: &Token, is_asked: bool) -> bool {
        if self.is_free() {
            return true;
        }
        let (wanted, now) = (token.mode(), self.keyspace().now_ms());
        let (mode, count) = match (self.shared_as(), self.holder()) {
            (Some(mode), _) => {
                let sharers = self.sharers();
                (mode, sharers.iter().filter(|one| one.ends >= now || !is_asked).count())
            }
            (None, Some(alone)) => (alone.mode(), 1),
            _ => return false,
        };
        match (wanted, mode) {
            (Mode::Shared, Mode::Shared) => true,
            (Mode::Slots(most), Mode::Slots(_)) => count < usize::from(most),
            _ => false,
        }
    }
}

/// Whether these holders, each with its mode and slot, may hold the lock at the same time.
pub(crate) fn may_hold_together(holders: &[(Mode, u16)]) -> bool {
    let most = holders.iter().map(|(mode, _)| match mode {
        Mode::Exclusive => 1,
        Mode::Shared => usize::MAX,
        Mode::Slots(count) => usize::from(*count),
    });
    let alike = |a: &Mode, b: &Mode| (*a == Mode::Shared) == (*b == Mode::Shared);
    let apart = |at: usize, (mode, slot): &(Mode, u16)| {
        holders[..at]
            .iter()
            .all(|(other, taken)| alike(mode, other) && (*mode == Mode::Shared || slot != taken))
    };
    // The largest slot count among the holders is the limit, as a deploy may change the count.
    holders.len() < 2
        || holders.iter().all(|(mode, _)| *mode != Mode::Exclusive)
            && holders.len() <= most.max().unwrap_or(1)
            && holders.iter().enumerate().all(|(at, holder)| apart(at, holder))
}

impl World {
    /// Checks the invariants of shared locks after a script has run.
    pub(crate) fn check_sharers(&self, call: &ScriptCall, reply: &Reply, ctx: &mut RunContext) {
        if let ("extend", Reply::Error(_)) = (call.name, reply) {
            ctx.violate(
                Rule::RenewalWithoutMemory,
                "a server that is out of memory does not renew a lease",
            );
        }
        let sharers = self.server.sharers();
        let Some(latest) = sharers.iter().map(|one| one.ends).max() else { return };
        let keyspace = self.server.keyspace();
        let expires = keyspace.entry(L).and_then(|entry| entry.expires);
        if !self.ledger.back && expires.is_none_or(|expires| expires > latest + 1) {
            ctx.violate(Rule::SharedExpiry, "the lock stays taken after its last lease has ended");
        }
        let longest = i64::try_from(self.setting.ttl_ms).unwrap_or(0);
        let head = self.server.queue().into_iter().find(|entry| entry.lives);
        let head = head.filter(|entry| call.name == "poll" && entry.gets_message);
        if let Some(token) = head.and_then(|head| head.token)
            && matches!(
                (token.mode(), self.server.shared_as()),
                (Mode::Slots(_), Some(Mode::Slots(_)))
            )
            && sharers.iter().any(|one| one.ends > keyspace.now_ms() + longest)
        {
            let name = token_name(&token);
            ctx.violate(
                Rule::SharedExpiry,
                format!("{name} waits for longer than any lease lasts"),
            );
        }
    }

    /// Checks, with nothing in flight, that every waiter that may join the holders was admitted.
    pub(crate) fn check_admitted(&self, ctx: &mut RunContext) {
        if self.ledger.had_fault || self.server.is_free() {
            return;
        }
        let head = self.server.queue().into_iter().find(|entry| entry.lives);
        let left = head.filter(|entry| entry.gets_message).and_then(|entry| entry.token);
        if let Some(token) = left.filter(|token| self.server.has_room_for(token, false)) {
            let name = token_name(&token);
            ctx.violate(Rule::HandOver, format!("{name} waits although it could share the lock"));
        }
    }
}
