//! Names the nodes of locks and claims, as programs with Curator or kazoo do.

use percent_encoding::percent_encode_byte;

use super::protocol::NodeKind;
use crate::base::percent;
use crate::base::token::Token;
use crate::base::url::Layout;
use crate::protocol::Mode;

/// The node that stores the fence offset (`fence.rs`). No lock has this name, as a % in a lock's
/// name is escaped. It begins with a letter, so that it sorts behind all claims if a Curator client
/// locks the chroot itself.
const FENCE_NODE: &str = "fencelock%";

/// The path of a lock's node, which has the lock's queue under it. `chroot` is empty, or begins
/// with a slash and ends without one.
///
/// Characters that can't be in a node's name are percent-encoded: a slash would put `a/b` among the
/// waiters of `a`.
pub(super) fn lock_node(chroot: &str, key: &str) -> String {
    let mut path = format!("{chroot}/");
    // No node may be named `.` or `..`, and `/zookeeper` is the server's own.
    let whole = match key {
        "." | ".." => true,
        "zookeeper" => chroot.is_empty(),
        _ => false,
    };
    for (place, letter) in key.char_indices() {
        if whole && place == 0 || !is_plain(letter) {
            path.extend(letter.encode_utf8(&mut [0; 4]).bytes().map(percent_encode_byte));
        } else {
            path.push(letter);
        }
    }
    path
}

/// The name of the lock that has this node; `None` if the node belongs to no lock.
pub(super) fn lock_name_of_node(node: &str) -> Option<String> {
    String::from_utf8(percent::decode(node)?).ok()
}

/// The path that Curator or kazoo would use for the lock with this node, if its name has a slash.
pub(super) fn nested_node(chroot: &str, lock: &str) -> Option<String> {
    let node = lock.strip_prefix(chroot).filter(|node| node.contains("%2F"))?;
    Some(format!("{chroot}{}", lock_name_of_node(node)?))
}

/// Whether a character needs no escaping in a node's name. The server checks UTF-16, and refuses
/// surrogates.
const fn is_plain(letter: char) -> bool {
    !matches!(
        letter,
        '/' | '%' | '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{d7ff}'..='\u{f8ff}'
            | '\u{fff0}'..='\u{ffff}' | '\u{10000}'..
    )
}

pub(super) fn fence_node(chroot: &str) -> String {
    format!("{chroot}/{FENCE_NODE}")
}

/// The path of the node that has all locks under it.
pub(super) const fn root_node(chroot: &str) -> &str {
    if chroot.is_empty() { "/" } else { chroot }
}

/// The path of a node that no client creates. No lock has such a name.
pub(super) fn absent_node(chroot: &str) -> String {
    format!("{chroot}/%absent%")
}

impl Layout {
    /// How long a lock's own node stays.
    pub(super) const fn lock_node_kind(self) -> NodeKind {
        match self {
            Self::Curator | Self::CuratorReadWrite => NodeKind::Container,
            // Kazoo's `Lock` creates the node only at its first acquire, and fails if it is gone
            // later.
            Self::Kazoo => NodeKind::Persistent,
        }
    }

    /// Returns the prefix of a claim's node, to which the server appends a sequence number. It
    /// contains a hash of the owner token, by which the client finds the node if the reply to its
    /// creation is lost.
    pub(super) fn node_prefix(self, token: &Token) -> String {
        let mut id = sha1_smol::Sha1::from(token.as_bytes()).digest().to_string();
        id.truncate(32);
        // A UUID of version 4, as Curator and kazoo make them.
        id.replace_range(12..13, "4");
        id.replace_range(16..17, "8");
        if self != Self::Kazoo {
            let parts = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]];
            id = format!("_c_{}-", parts.join("-"));
        }
        let (alone, reads) = match self {
            Self::Curator => ("lock-", "read-lock-"),
            Self::CuratorReadWrite => ("__WRIT__", "__READ__"),
            // Kazoo's `Lock` ignores kazoo's own `__rlock__` nodes, so a reader's name ends in
            // `__lock__`.
            Self::Kazoo => ("__lock__", "read-__lock__"),
        };
        match token.mode() {
            Mode::Exclusive => id + alone,
            Mode::Shared => id + reads,
            Mode::Slots(count) => format!("{id}slots{count}-{alone}"),
        }
    }

    /// Returns the mode in which a node's owner wants the lock.
    pub(super) fn mode(self, node: &str) -> Mode {
        mode_of_prefix(self.rank(node).and_then(|rank| node.strip_suffix(rank)).unwrap_or(node))
    }

    /// Whether a node is a claim in this layout: its name ends in the layout's word and a number.
    pub(super) fn is_claim(self, node: &str) -> bool {
        self.rank(node).is_some_and(|rank| rank != node) && self.number(node).is_some()
    }

    /// The text by which a queue is sorted; `None` for a node that is not in the queue.
    ///
    /// Curator sorts by the text after the last `lock-`, or by the whole name if it has none. Both
    /// libraries must arrive at the same order.
    pub(super) fn rank(self, node: &str) -> Option<&str> {
        #[cfg(test)]
        crate::base::test_cost::count_steps(1);
        let behind = |infix| node.rsplit_once(infix).map(|(_, number)| number);
        match self {
            Self::Curator => Some(behind("lock-").unwrap_or(node)),
            Self::CuratorReadWrite => {
                Some(behind("__WRIT__").or_else(|| behind("__READ__")).unwrap_or(node))
            }
            Self::Kazoo => behind("lock__"),
        }
    }

    /// Returns a node's sequence number.
    pub(super) fn number(self, node: &str) -> Option<i64> {
        self.rank(node)?.parse().ok()
    }
}

/// Returns the mode that a node's name has before its rank.
pub(super) fn mode_of_prefix(name: &str) -> Mode {
    let reads = ["-read-lock-", "__READ__", "__rlock__", "read-__lock__"];
    if reads.iter().any(|reads| name.ends_with(reads)) {
        return Mode::Shared;
    }
    let slots = name.rsplit_once("slots").and_then(|(_, slots)| slots.split_once('-'));
    slots.and_then(|(count, _)| count.parse().ok()).map_or(Mode::Exclusive, Mode::Slots)
}

pub(super) fn is_claim_of_any_layout(node: &str) -> bool {
    let layouts = [Layout::Curator, Layout::CuratorReadWrite, Layout::Kazoo];
    layouts.into_iter().any(|layout| layout.is_claim(node))
}

/// The node that names the holder of one of a lock's slots. No lock has such a name.
pub(super) fn slot_node(lock: &str, slot: u16) -> String {
    format!("{lock}%slot{slot}")
}

/// Returns the first part of a node's UUID, which observers see as the holder's id.
pub(super) fn id(node: &str) -> String {
    node.trim_start_matches("_c_").chars().take(8).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lock_has_a_node_of_its_own_that_a_server_accepts() {
        for (name, node) in [
            ("order-17", "/app/order-17"),
            ("a/b", "/app/a%2Fb"),
            ("a%2Fb", "/app/a%252Fb"),
            (".", "/app/%2E"),
            ("..", "/app/%2E."),
            ("...", "/app/..."),
            ("zookeeper", "/app/zookeeper"),
            ("é\n🔒", "/app/é%0A%F0%9F%94%92"),
        ] {
            assert_eq!(lock_node("/app", name), node);
            assert_eq!(lock_name_of_node(&node["/app/".len()..]).as_deref(), Some(name));
        }
        assert_eq!([FENCE_NODE, "gpu%slot3"].map(lock_name_of_node), [None, None]);
        assert_eq!(lock_node("", "zookeeper"), "/%7Aookeeper", "that one is the server's own");
    }

    #[test]
    fn a_node_says_how_its_owner_wants_the_lock() {
        for layout in [Layout::Curator, Layout::CuratorReadWrite, Layout::Kazoo] {
            for mode in [Mode::Exclusive, Mode::Shared, Mode::Slots(1024)] {
                let token = Token::generate().unwrap().wanting(mode);
                let node = format!("{}0000000007", layout.node_prefix(&token));
                assert_eq!((layout.rank(&node), layout.mode(&node)), (Some("0000000007"), mode));
                assert!(layout.is_claim(&node), "{node}");
            }
        }
    }

    #[test]
    fn a_node_shows_a_hash_and_not_the_token() {
        let token = Token::generate().unwrap();
        let node = Layout::Curator.node_prefix(&token);
        assert_eq!(node.len(), "_c_00000000-0000-4000-8000-000000000000-lock-".len());
        let hash = sha1_smol::Sha1::from(token.as_bytes()).digest().to_string();
        assert_eq!(id(&node), hash[..8]);
        assert_eq!(id(&Layout::Kazoo.node_prefix(&token)), hash[..8]);
    }
}
