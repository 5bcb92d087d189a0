//! Checks what a request for several locks has changed on the servers. Its caller can't tell, and
//! the next look may come too late.

use crate::deployment::{Entry, LockState};
use crate::io::Io;
use crate::violation::Rule;

/// One lock of a request for several.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) token: String,
    /// What the lock stores once it is granted: the token, or the value of a fixed expiry.
    pub(crate) value: String,
    pub(crate) before: LockState,
    pub(crate) after: LockState,
}

impl Member {
    fn is_own(&self, entry: &Entry) -> bool {
        entry.id == self.token || entry.id == self.value
    }

    fn is_held(&self) -> bool {
        self.after.entries.iter().any(|entry| entry.is_holder && self.is_own(entry))
    }

    /// Whether the request has got a lock that it neither had, nor was queued for.
    fn is_newly_held(&self) -> bool {
        self.is_held() && !self.before.entries.iter().any(|entry| self.is_own(entry))
    }

    fn has_holder_before(&self, id: &str) -> bool {
        self.before.entries.iter().any(|entry| entry.is_holder && entry.id == id)
    }
}

/// Checks a request that a server has just run.
pub(crate) fn check(members: &[Member], waits: bool, io: &mut Io) {
    let held = members.iter().take_while(|member| member.is_held()).count();
    for (index, member) in members.iter().enumerate().filter(|(_, it)| it.is_newly_held()) {
        let name = &member.name;
        if let Some(missing) = members.get(held).filter(|_| !waits || held < index) {
            let message = format!("one request has got {name}, but not {}", missing.name);
            io.fail(Rule::AllOrNone, Some(name), message);
        }
        // A server removes the dead waiters that it passes.
        if let Some(waiter) = member.after.entries.iter().find(|entry| !entry.is_holder) {
            let message = format!("a set has got {name} before the waiter {}", waiter.label);
            io.fail(Rule::Order, Some(name), message);
        }
    }
    count(members.len(), held, waits, io);
    if let Some(last) = members.last().filter(|_| held == members.len()) {
        if last.has_holder_before(&last.value) {
            io.tally.count("set: repeated after its grant");
        } else if last.has_holder_before(&last.token) {
            io.tally.count("set: claimed its offers");
        }
    }
}

/// Counts a request for `size` locks, of which the first `held` were granted.
pub(crate) fn count(size: usize, held: usize, waits: bool, io: &mut Io) {
    io.tally.count(match held {
        3.. if held == size => "set: got all of three or more locks",
        _ if held == size => "set: got both locks",
        _ if !waits => "set: a try got none",
        0 => "set: a waiter got none",
        _ => "set: a waiter got the first locks",
    });
}
