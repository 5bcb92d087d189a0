//! Builds the calls of `lua/fenced.lua` that check several locks.

use super::fenced::{ScriptCall, lock_keys};
use super::slots::slot_of;
use crate::base::error::{Error, ErrorKind, Result};
use crate::protocol::Database;

/// The most locks that one call checks. Each has four keys and takes two reads, during which the
/// server serves no other client.
const MAX_LOCKS: usize = 500;

/// The held leases that one client has in a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FencedLocks {
    pub(crate) database: Database,
    pub(crate) prefix: String,
    /// Each lock's name, without the prefix, and its lease's fencing token.
    pub(crate) locks: Vec<(String, u64)>,
}

/// Builds the call that runs `commands` only while all of these leases hold.
///
/// # Errors
///
/// `NotHeld` if there is no lease. `Unsupported` for a mark, and if one script can't check all locks.
/// `InvalidArgument` for a command, as for a single lease.
pub(crate) fn set_call(
    clients: &[FencedLocks],
    mark: Option<&[u8]>,
    commands: &[Vec<&[u8]>],
) -> Result<ScriptCall> {
    if mark.is_some() {
        return Err(unsupported(
            "one mark can't order the fencing tokens of several locks",
            "leave the mark out, or fence each write by one lease of the set, with a mark for each lock",
        ));
    }
    let count: usize = clients.iter().map(|client| client.locks.len()).sum();
    if count > MAX_LOCKS {
        return Err(unsupported(
            format!("one script can check 500 locks, and the set holds {count}"),
            "fence each write only by the leases of the locks that protect its data",
        ));
    }
    let mut clients = clients.iter().filter(|client| !client.locks.is_empty()).peekable();
    let first = *clients.peek().ok_or_else(Error::set_released)?;
    let first_slot = slot_of(&[&*first.prefix, &first.locks[0].0].concat());
    let mut keys = Vec::with_capacity(4 * count);
    let mut fences = Vec::with_capacity(count);
    for FencedLocks { database, prefix, locks } in clients {
        if database.address != first.database.address {
            let error = unsupported(
                "the lock is on another server or database than the set's first lock",
                "take all locks by one client, or fence each write by the leases on its own server",
            );
            return Err(error.at(&locks[0].0));
        }
        for (name, fence) in locks {
            let key = [&**prefix, name].concat();
            if database.has_slots && slot_of(&key) != first_slot {
                let error = unsupported(
                    "the lock is in another hash slot than the set's first lock",
                    "give the locks and their data one hash tag, as in {shop}:item-1",
                );
                return Err(error.at(name));
            }
            keys.extend(lock_keys(&key));
            fences.push(fence.to_string());
        }
    }
    ScriptCall { keys, args: vec![b"all".to_vec(), fences.join(" ").into_bytes()] }.with(commands)
}

fn unsupported(what: impl Into<String>, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, what, advice)
}

impl FencedLocks {
    /// Encodes the locks for a host whose clients may be in different instances. Each field follows
    /// its length, so that the host can join the texts of several clients.
    pub(crate) fn encode(&self) -> String {
        let mut text = String::new();
        let mut add = |field: &str| text.extend([&*field.len().to_string(), " ", field]);
        add(&self.database.address);
        add(if self.database.has_slots { "slots" } else { "" });
        add(&self.prefix);
        add(&self.locks.len().to_string());
        for (name, fence) in &self.locks {
            add(name);
            add(&fence.to_string());
        }
        text
    }

    /// Decodes the result of [`encode`](Self::encode) at the start of `text`, and removes it.
    fn decode(text: &mut &str) -> Option<Self> {
        let mut field = || {
            let (length, rest) = text.split_once(' ')?;
            let (field, rest) = rest.split_at_checked(length.parse().ok()?)?;
            *text = rest;
            Some(field)
        };
        let database = Database { address: field()?.to_owned(), has_slots: !field()?.is_empty() };
        let prefix = field()?.to_owned();
        let count: usize = field()?.parse().ok()?;
        let locks = (0..count).map(|_| Some((field()?.to_owned(), field()?.parse().ok()?)));
        Some(Self { database, prefix, locks: locks.collect::<Option<_>>()? })
    }
}

/// Builds the call that runs `commands` only while all leases of a set hold. `locks` is the joined
/// texts of the portable client's `fenced_locks`, one for each client.
///
/// # Errors
///
/// `NotHeld` if there is no lease. `Unsupported` for a mark, and if one script can't check all locks.
/// `InvalidArgument` for a command, as for a single lease.
pub fn set_script_call(
    mut locks: &str,
    mark: Option<&[u8]>,
    commands: &[Vec<&[u8]>],
) -> Result<ScriptCall> {
    let mut clients = Vec::new();
    while !locks.is_empty() {
        clients.push(FencedLocks::decode(&mut locks).ok_or_else(|| {
            Error::invalid("the set's locks can't be read", "pass the texts of fenced_locks")
        })?);
    }
    set_call(&clients, mark, commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_joined_texts_of_several_clients_give_the_same_call() {
        let client = |prefix: &str, names: &[&str]| FencedLocks {
            database: Database { address: "host:1 0".to_owned(), has_slots: false },
            prefix: prefix.to_owned(),
            locks: names.iter().map(|name| (*name).to_owned()).zip(7..).collect(),
        };
        let clients = [client("", &[]), client("1 ", &["2 ä", " "]), client("", &["b"])];
        let text: String = clients.iter().map(FencedLocks::encode).collect();
        let call = set_script_call(&text, None, &[]).unwrap();
        assert_eq!(call, set_call(&clients, None, &[]).unwrap());
        assert_eq!((call.keys.len(), &*call.args[1]), (12, &b"7 8 7"[..]));
        let cut = set_script_call(&text[..text.len() - 1], None, &[]).unwrap_err();
        assert_eq!(cut.kind(), ErrorKind::InvalidArgument);
    }
}
