//! Requests about several locks. A set has the model's lock between two *companions*, so that lock can
//! be a request's first or a further one. The other rules watch only the model's lock.

use std::time::Duration;

use fencelock::model::{Reply, Token};

use crate::context::{Bug, Rule, RunContext, Seen};
use crate::controls::{Control, control, replace_in};
use crate::server::{L, Server};
use crate::wire::{ScriptCall, token_name};
use crate::world::World;

/// The names of the locks before and after the model's lock.
pub(crate) const COMPANIONS: [&str; 2] = ["0", "b"];

impl ScriptCall {
    /// The lock and the token of each claim of an acquire.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&[u8], Token)> {
        let count = match self.name {
            "acquire_set" => self.keys.len() / 4,
            name => usize::from(name.starts_with("acquire")),
        };
        (0..count).filter_map(|at| Some((&self.keys[at][..], self.token(at)?)))
    }
}

/// How many locks the reply to a set's acquire grants.
pub(crate) fn granted_count(call: &ScriptCall, reply: &Reply) -> usize {
    match reply {
        Reply::List(parts) if parts[0] == Reply::Text(b"quick".to_vec()) => call.claims().count(),
        Reply::List(parts) if parts[0] == Reply::Text(b"set".to_vec()) => parts.len() / 2,
        _ => 0,
    }
}

impl Server {
    /// The token of the attempt that holds an exclusive lock.
    fn holder_of(&self, lock: &[u8]) -> Option<Token> {
        let value = self.keyspace().get(lock)?;
        let record = self.keyspace().get(&[&b"{"[..], lock, b"}:fl:f"].concat())?;
        Token::parse(record.split(|&byte| byte == b'~').nth(2).unwrap_or(&value))
    }
}

impl World {
    /// Records the tokens of companions, and checks that a try gets all of its locks or none.
    pub(crate) fn check_set(
        &mut self,
        before: &Server,
        call: &ScriptCall,
        reply: &Reply,
        ctx: &mut RunContext,
    ) {
        let companions = call.claims().filter(|(lock, _)| *lock != L);
        self.ledger.companions.extend(companions.map(|(_, token)| token));
        match call.name {
            "acquire_set" => {}
            "expire_set" => return self.check_set_extension(before, call, ctx),
            "release_set" => return ctx.observe(Seen::SetReleased),
            _ => return,
        }
        let size = call.claims().count();
        let waits = call.args[size].contains(&b' ');
        let granted = granted_count(call, reply);
        let is_new = |(lock, token): (&[u8], Token)| {
            self.server.holder_of(lock) == Some(token) && before.holder_of(lock) != Some(token)
        };
        let allowed = if waits || granted == size { granted } else { 0 };
        if call.claims().skip(allowed).any(is_new) {
            ctx.violate(Rule::AllOrNone, "a request has got only a part of its locks");
        }
        match granted {
            0 if !waits => ctx.observe(Seen::SetRefused),
            3 => ctx.observe(Seen::SetGranted),
            1.. if granted < size => ctx.observe(Seen::SetBegun),
            _ => {}
        }
    }

    /// Checks that a request changes the expiry of no lock unless each has the caller's value.
    fn check_set_extension(&self, before: &Server, call: &ScriptCall, ctx: &mut RunContext) {
        let locks = &call.keys[..call.keys.len() / 4];
        let is_held = |(at, lock): (usize, &Vec<u8>)| {
            before.keyspace().get(lock).as_deref() == Some(&call.args[4 + 3 * at][..])
        };
        let has_changed = |lock: &Vec<u8>| before.expiry_of(lock) != self.server.expiry_of(lock);
        if call.args[0] != b"set" || !locks.iter().any(has_changed) {
            return;
        }
        ctx.observe(Seen::SetExtended);
        if !locks.iter().enumerate().all(is_held) {
            ctx.violate(Rule::AllOrNone, "a request has extended only a part of its locks");
        }
    }

    /// Checks that the server has the valid lease of a companion.
    pub(crate) fn check_companion(&self, token: Token, ctx: &mut RunContext) {
        let is_held = |lock: &&str| self.server.holder_of(lock.as_bytes()) == Some(token);
        if !self.ledger.outside_guarantee && !COMPANIONS.iter().any(is_held) {
            let name = token_name(&token);
            ctx.violate(Rule::LeaseKept, format!("{name} is held, but its companion is not"));
        }
    }

    /// The holders of companions, unless the server keeps them only for the allowed clock drift.
    pub(crate) fn companion_holders(&self) -> impl Iterator<Item = Token> {
        let soon = self.now + self.setting.ttl() / 100 + Duration::from_millis(3);
        let locks = COMPANIONS.into_iter().map(str::as_bytes);
        locks
            .filter(move |lock| self.server.expiry_of(lock).is_none_or(|end| soon < end))
            .filter_map(|lock| self.server.holder_of(lock))
    }
}

fn part_granted(name: &str, text: &str) -> String {
    replace_in("acquire_set", name, text, "if not client then", "if not client and i == 1 then")
}

fn waiter_passed(name: &str, text: &str) -> String {
    replace_in("acquire_set", name, text, "call('EXISTS', L, Q) > 0", "call('EXISTS', L) > 0")
}

fn last_further_claim_kept(name: &str, text: &str) -> String {
    replace_in("cancel", name, text, "\nif held then", "\nif held and L ~= 'b' then")
}

pub(crate) fn set_bugs() -> Vec<Control> {
    use Bug::Scripts;
    let beside = "a set beside single locks";
    vec![
        control(
            "a try that gets a part of its set",
            beside,
            Scripts(part_granted),
            &[Rule::AllOrNone],
        )
        .needing(&[]),
        control("a set that passes a waiter", beside, Scripts(waiter_passed), &[Rule::QueueOrder])
            .needing(&[]),
        control(
            "a set whose last lock is not withdrawn",
            "two sets",
            Scripts(last_further_claim_kept),
            &[Rule::NothingLeftBehind],
        ),
    ]
}
