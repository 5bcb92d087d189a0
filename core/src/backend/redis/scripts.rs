//! The scripts that the server runs, as they are sent to it. `lua/*.lua` state their contracts.

use once_cell::race::OnceBox;

/// A script's text, and its hash by which EVALSHA calls it.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Script {
    /// The script as it is sent. Its answer ends with a mark of the request (`mark.rs`).
    pub(crate) marked: Text,
    /// The script without the mark, for tests.
    #[cfg(any(test, feature = "model"))]
    pub(crate) plain: Text,
    /// Whether its answers are marked by a number, and not by the owner's token.
    #[cfg(feature = "model")]
    pub(crate) is_numbered: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) source: String,
    pub(crate) sha1: String,
}

/// The model checker hashes each request, and a source has up to 20 KB.
impl std::hash::Hash for Text {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.sha1.hash(state);
    }
}

impl Text {
    fn new(source: String) -> Self {
        let sha1 = sha1_smol::Sha1::from(&source).digest().to_string();
        Self { source, sha1 }
    }
}

impl Script {
    /// Makes a script of its file. For a bundle, `alone` is the file of the script for one request.
    fn splice(script: &str, alone: &str, mark: &str) -> Self {
        let source =
            with_shared_functions(script).replacen("--@alone", &with_shared_functions(alone), 1);
        // The script's first line is its title.
        let (title, rest) = source.split_once('\n').unwrap_or_default();
        let marked = MARKED.replace("--@title", title).replace("--@mark", mark);
        Self {
            marked: Text::new(marked.replacen("--@script", rest, 1)),
            #[cfg(any(test, feature = "model"))]
            plain: Text::new(source),
            #[cfg(feature = "model")]
            is_numbered: mark == NUMBER,
        }
    }
}

/// Puts the shared functions in where the script asks for them: a script that can answer before
/// that line never pays for their definition.
fn with_shared_functions(script: &str) -> String {
    script
        .replacen("--@quick", include_str!("lua/quick.lua"), 1)
        .replacen("--@common", include_str!("lua/common.lua"), 1)
        .replacen("--@shared", include_str!("lua/shared.lua"), 1)
        .replacen("--@fixed", include_str!("lua/fixed.lua"), 1)
}

/// The code around each script that marks its answers.
const MARKED: &str = include_str!("lua/marked.lua");
/// The mark of scripts that belong to one claim: the owner's token, their first argument. It is
/// used for no other lock.
const OWNER: &str = "ARGV[1]";
/// The mark of all other scripts: a number, their last argument. A token would not do, as these
/// calls are repeated.
const NUMBER: &str = "table.remove(ARGV)";

macro_rules! script {
    ($(#[$doc:meta])* $name:ident, $mark:expr $(, $alone:literal)?) => {
        $(#[$doc])*
        pub(crate) fn $name() -> &'static Script {
            // Not a LazyLock: a fork while another thread makes it would leave the child waiting
            // for that thread. Two that race make it twice, and one is kept.
            static SCRIPT: OnceBox<Script> = OnceBox::new();
            SCRIPT.get_or_init(|| {
                let text = include_str!(concat!("lua/", stringify!($name), ".lua"));
                Box::new(Script::splice(text, concat!($(include_str!($alone))?), $mark))
            })
        }
    };
}

script! {
    /// Takes the lock, or a place in its queue.
    acquire, OWNER
}
script! {
    /// Does the same as `acquire` for each of several locks.
    acquire_bundle, NUMBER, "lua/acquire.lua"
}
script! {
    /// Does the same as `acquire` for a lock that others may hold, too.
    acquire_shared, OWNER
}
script! {
    /// Takes a free lock with a fixed expiry, or claims its offer.
    acquire_fixed, OWNER
}
script! {
    /// Checks, changes or ends the expiry of a lock by its value.
    expire, NUMBER
}
script! {
    /// Grants the lock to waiters that may hold it beside its new holder.
    admit, NUMBER
}
script! {
    /// Releases a lock that others may hold, too.
    release_shared, OWNER
}
script! {
    /// Renews a lease of a lock that others may hold, too.
    extend_shared, NUMBER
}
script! {
    /// A client's heartbeat for its waiters on one lock; tells how each stands.
    poll, NUMBER
}
script! {
    /// Releases the lock, and grants it to the next waiter if there is one.
    release, OWNER
}
script! {
    /// Does the same as `release` for each of several locks.
    release_bundle, NUMBER, "lua/release.lua"
}
script! {
    /// Ends whatever holds the lock, and hands it on as a release does.
    force_release, NUMBER
}
script! {
    /// Withdraws a claim, whatever has come of it.
    cancel, OWNER
}
script! {
    /// Renews a lease.
    extend, NUMBER
}
script! {
    /// Renews a lease whose keys are just moving to another server.
    extend_key, NUMBER
}
script! {
    /// Releases a lock whose keys are just moving to another server.
    release_key, OWNER
}
script! {
    /// Gives a new fence to a client that hands the lock on among its own callers.
    turn, NUMBER
}
script! {
    /// Returns the holders and the number of waiters; changes nothing.
    inspect, NUMBER
}
script! {
    /// Returns the first living waiters; changes nothing.
    #[cfg(not(target_family = "wasm"))]
    waiters, NUMBER
}
