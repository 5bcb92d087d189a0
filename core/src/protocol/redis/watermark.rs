//! The watermark: one key with the greatest fence of many locks. It keeps their fences from falling
//! after a step back of the clock, so that the record of a released lock can expire soon
//! (`lua/retention.lua`).

use super::command::Command;
use super::slots::{number_in_slot, slot_of};
use crate::base::options::hash_tag;

/// The end of the key. No lock can have a name that ends so, and no lock has this side key.
const KEY_END: &str = "watermark:fl:w";

/// The script that shows whether a key's server is the one that has the client's subscription.
const PROOF_SCRIPT: &str = include_str!("lua/one_server.lua");
/// How many hash tags prove that there is one server. With two servers behind a proxy, this many
/// land on the subscription's server once in 65,000 times.
pub(super) const PROOF_TAGS: usize = 16;

/// Which locks of a client's prefix share a watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WatermarkScope {
    /// There is no watermark, as a proxy may hide several servers.
    None,
    /// All locks, as they are on one server.
    Server,
    /// The locks in one slot of a cluster.
    Slot,
}

impl WatermarkScope {
    /// The scope for a cluster. A key can't be put into a slot after a prefix with an unmatched or
    /// empty `{`, and a prefix with a hash tag puts all locks into one slot.
    pub(super) fn of_cluster(prefix: &str) -> Self {
        match hash_tag(prefix) {
            Some(_) => Self::Server,
            None if prefix.contains('{') => Self::None,
            None => Self::Slot,
        }
    }

    /// Adds the watermark's key for the lock with this key, if there is a watermark. The key begins
    /// with the prefix, so that it fits the user's ACL pattern.
    pub(super) fn add_key(self, command: &mut Command, prefix: &str, lock: &str) {
        match self {
            Self::None => {}
            Self::Server => command.joined_arg(&[prefix, KEY_END]),
            Self::Slot => {
                let mut tag = itoa::Buffer::new();
                let tag = tag.format(number_in_slot(slot_of(lock)));
                command.joined_arg(&[prefix, "{", tag, "}", KEY_END]);
            }
        }
    }
}

/// Returns the commands that prove [`WatermarkScope::Server`] if each finds a subscriber. They
/// change nothing. A proxy for several servers refuses the two keys, or routes some of the commands to a
/// server where nobody is subscribed to the client's channel.
pub(super) fn proof_commands(prefix: &str, channel: &str) -> impl Iterator<Item = Command> {
    (0..PROOF_TAGS).map(move |tag| {
        let mut command = Command::new("EVAL");
        command.arg(PROOF_SCRIPT).arg("2").arg(format!("{prefix}fl:c:{{{tag}}}"));
        WatermarkScope::Server.add_key(&mut command, prefix, "");
        command.arg(channel);
        command
    })
}

/// As [`proof_commands`], for a user whose ACL denies our own keys. These keys begin like that of a
/// `lock`, so a pattern that allows the lock probably allows them, too.
pub(super) fn proof_commands_by_name(lock: &str, channel: &str) -> impl Iterator<Item = Command> {
    // The lock's own hash tag must not end, or all keys would have that tag.
    let stem = lock.split('}').next().unwrap_or_default();
    (0..PROOF_TAGS).map(move |tag| {
        let mut command = Command::new("EVAL");
        command.arg(PROOF_SCRIPT).arg("2").arg(format!("{stem}{{{tag}}}"));
        command.arg(format!("{stem}{{w}}")).arg(channel);
        command
    })
}

/// Returns the command that counts a channel's subscribers on the server of one fixed key.
pub(super) fn count_subscribers(prefix: &str, channel: &str) -> Command {
    let mut command = Command::new("EVAL");
    command.arg(PROOF_SCRIPT).arg("1").arg(format!("{prefix}fl:c:{{0}}")).arg(channel);
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::options::check_name;

    fn key(scope: WatermarkScope, prefix: &str, name: &str) -> Option<String> {
        let mut command = Command::new("EVAL");
        scope.add_key(&mut command, prefix, &[prefix, name].concat());
        command.args().nth(1).map(|key| String::from_utf8_lossy(key).into_owned())
    }

    #[test]
    fn no_lock_can_have_the_key_of_a_watermark() {
        for scope in [WatermarkScope::Server, WatermarkScope::Slot] {
            let key = key(scope, "app:", "a").unwrap();
            assert!(key.starts_with("app:") && check_name("", &key).is_err(), "{key}");
        }
    }

    #[test]
    fn in_a_cluster_the_watermark_is_in_the_slot_of_its_lock() {
        for prefix in ["", "app:", "{app}:", "a}b:"] {
            for name in ["a", "x{a}", "job:{}", "a}b", "a{b"] {
                let key = key(WatermarkScope::of_cluster(prefix), prefix, name).unwrap();
                assert_eq!(slot_of(&key), slot_of(&[prefix, name].concat()), "{key}");
            }
        }
        for prefix in ["a{", "a{}:"] {
            assert_eq!(key(WatermarkScope::of_cluster(prefix), prefix, "b}"), None);
        }
    }
}
