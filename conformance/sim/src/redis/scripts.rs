//! Runs the scripts that clients send.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use fencelock_reference::Scripts;

use super::Redis;
use super::ledgers::LEDGER_END;
use super::resp::{Reply, abbreviate, number};
use crate::defect::Defect;
use crate::deployment::LockState;
use crate::io::Io;
use crate::network::{NodeId, SocketId};
use crate::rules::sets::{self, Member};
use crate::violation::Rule;
use crate::workload::ELECTION;

thread_local! {
    /// The compiled scripts, which all runs of a thread share. They keep no state.
    static SCRIPTS: RefCell<Scripts> = RefCell::new(Scripts::empty());
    /// The hash of each script's source. Comparing a source is quicker than hashing it.
    static HASHES: RefCell<BTreeMap<Vec<u8>, String>> = RefCell::default();
    /// The name of each script, by its hash.
    static NAMES: RefCell<BTreeMap<String, Rc<str>>> = RefCell::default();
}

/// Compiles a script unless it is known, and returns its hash.
fn load(source: &[u8]) -> String {
    HASHES.with_borrow_mut(|hashes| {
        if let Some(hash) = hashes.get(source) {
            return hash.clone();
        }
        let hash =
            SCRIPTS.with_borrow_mut(|scripts| scripts.load(&String::from_utf8_lossy(source)));
        NAMES.with_borrow_mut(|names| names.insert(hash.clone(), name_in(source).into()));
        hashes.insert(source.to_vec(), hash.clone());
        hash
    })
}

/// The hash of the script that a server has once its first recovery pause is over.
pub(super) fn pause_hash() -> String {
    load(fencelock::model::pause_script().as_bytes())
}

fn name_of(hash: &str) -> Rc<str> {
    NAMES.with_borrow(|names| names.get(hash).cloned().unwrap_or_default())
}

/// Returns the hash of the script that runs in place of this one, which differs if it has a defect.
fn with_defect(hash: String, defect: Option<Defect>) -> String {
    let Some(Defect::Script { name, from, to }) = defect else { return hash };
    let changed = HASHES.with_borrow(|hashes| {
        let (source, _) = hashes.iter().find(|(_, known)| **known == hash)?;
        // The guard is a part of every script that it wraps.
        (name == "guard" || name_in(source) == name)
            .then(|| String::from_utf8_lossy(source).replace(from, to))
    });
    changed.map_or(hash, |source| load(source.as_bytes()))
}

impl Redis {
    /// Hands a free lock to its next waiters, as any cancel of a client does outside of its pause.
    pub(super) fn hand_over(&mut self, io: &mut Io, node: NodeId, lock: &str) {
        let mut scripts = fencelock::model::scripts().into_iter();
        let Some(admit) = scripts.find(|script| script.name == "admit") else { return };
        let mut keys = vec![lock.to_owned()];
        keys.extend("fqwhi".chars().map(|suffix| format!("{{{lock}}}:fl:{suffix}")));
        let keys: Vec<_> = keys.iter().map(String::as_bytes).collect();
        if self.redirect(node, &keys, false, io.now).is_some() {
            return;
        }
        let hash = load(admit.source.as_bytes());
        let keyspace = self.keyspace_for_script(node, io.now);
        let retention: [&[u8]; 1] = [b"120000"];
        let (_, published) =
            SCRIPTS.with_borrow(|scripts| scripts.run(keyspace, &hash, &keys, &retention));
        if !published.is_empty() {
            self.note_hand_over(io, lock);
        }
        self.publish(io, node, published);
    }

    /// Reads the locks of an `acquire_set` that is about to run.
    fn read_set(&self, keys: &[&[u8]], arguments: &[&[u8]], io: &Io) -> Vec<Member> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let read = |index: usize| {
            let name = text(keys[index]);
            let token = arguments[index];
            let value = arguments[keys.len() / 4 + 1];
            Member {
                before: self.state_of(&name, io.now),
                after: LockState::default(),
                name,
                token: text(token),
                value: text(if value.is_empty() { token } else { value }),
            }
        };
        (0..keys.len() / 4).map(read).collect()
    }

    /// Records the hand-overs of a script for a fixed expiry, which knows nothing of a recovery pause.
    fn note_fixed_hand_overs(
        &mut self,
        io: &mut Io,
        name: &str,
        keys: &[&[u8]],
        arguments: &[&[u8]],
    ) {
        let own_count = arguments.iter().take_while(|it| !it.ends_with(LEDGER_END)).count();
        if name.starts_with("expire") || name == "cancel" && own_count > 2 {
            let count = if name == "expire_set" { (keys.len() / 4).max(1) } else { 1 };
            for lock in &keys[..count] {
                self.note_hand_over(io, &String::from_utf8_lossy(lock));
            }
        }
    }

    /// Returns the hash of a call's script, if the server has it. `EVAL` adds it to the cache.
    fn find_script(&mut self, node: NodeId, words: &[&[u8]]) -> Option<String> {
        let known = &mut self.servers[node].scripts;
        if words[0] == b"EVAL" {
            let hash = load(words[1]);
            known.insert(hash.clone());
            return Some(hash);
        }
        Some(String::from_utf8_lossy(words[1]).into_owned()).filter(|hash| known.contains(hash))
    }

    /// Executes `EVAL` or `EVALSHA` on a server.
    pub(super) fn run_script(
        &mut self,
        io: &mut Io,
        id: SocketId,
        node: NodeId,
        words: &[&[u8]],
    ) -> Reply {
        let Some(hash) = self.find_script(node, words) else {
            return Reply::error("NOSCRIPT No matching script. Please use EVAL.");
        };
        let (keys, arguments) = words[3..].split_at(number(words[2]));
        let (hash, now) = (with_defect(hash, io.defect), io.now);
        if keys.contains(&ELECTION.as_bytes()) {
            io.observe_leader(|| self.holder_on(node, ELECTION, now));
        }
        let name = name_of(&hash);
        match &*name {
            "pause" if self.has_info => {
                let info = self.info(node, now);
                self.servers[node].keyspace.set_info(&info);
            }
            "acquire" | "acquire_set" => self.check_one_server(io, id, node),
            _ => {}
        }
        let has_six_keys = matches!(&*name, "force_release" | "reclaim" | "reclaim_batch");
        let locks = if has_six_keys { keys.as_chunks::<6>().0 } else { &[] };
        let holders: Vec<_> =
            locks.iter().map(|of| (of[0], self.servers[node].keyspace.get(of[0]))).collect();
        let set = (&*name == "acquire_set").then(|| self.read_set(keys, arguments, io));
        let copied = self.count_copied_keys(node);
        let tags;
        let mut arguments = arguments.to_vec();
        if &*name == "sweep" {
            tags = self.tags_with_ledgers(node, arguments[1], arguments[2]);
            arguments[2] = &tags;
        }
        let arguments = &arguments[..];
        let keyspace = self.keyspace_for_script(node, io.now);
        let (reply, published) =
            SCRIPTS.with_borrow(|scripts| scripts.run(keyspace, &hash, keys, arguments));
        if self.count_copied_keys(node) > copied {
            let message = format!("{name} has created a key that has yet to move to node {node}");
            io.fail(Rule::NothingLeft, None, message);
        }
        if let Some(mut members) = set {
            for member in &mut members {
                member.after = self.state_of(&member.name, now);
            }
            sets::check(&members, arguments[members.len()].contains(&b' '), io);
        }
        if !published.is_empty() {
            self.note_fixed_hand_overs(io, &name, keys, arguments);
        }
        count_set_parts(io, &name);
        self.publish(io, node, published);
        let reply = Reply::from(reply);
        if &*name == "pause" {
            // A client can't tell that a pause has begun if it has no memo, or if it sees neither the
            // server's id nor a sign in the script cache.
            let lacks_sign = matches!(arguments, [b"none" | b"promoted", ..]);
            if keys.is_empty() || !self.has_info && lacks_sign {
                self.servers[node].history.forget_pause();
            }
            self.note_pause(io, id, node, &reply);
        }
        for (lock, before) in holders {
            self.check_forced(io, node, (&name, lock), before);
        }
        self.writes += 1;
        self.session(id).last_write = self.writes;
        self.schedule_sync(io, self.servers[node].shard);
        // Such an error comes from a proxy, and no client sends bundles through one.
        if io.now < self.late_errors_until && io.rng.one_in(3) && !name.ends_with("_bundle") {
            if &*name == "pause" {
                self.servers[node].history.seem_new();
            }
            return Reply::error("ERR upstream failure");
        }
        reply
    }
}

/// Counts the scripts that act on a part of a set, so that tests can tell that they have run.
fn count_set_parts(io: &mut Io, script: &str) {
    match script {
        "release_set" | "release_shared_set" => io.tally.count("set: a part was released"),
        "expire_set" => io.tally.count("set: a part was changed by its tokens"),
        _ => {}
    }
}

/// Formats a command for the timeline. A script is shown with its name and its first key.
pub(super) fn describe(words: &[Vec<u8>]) -> String {
    let shown = |words: &[Vec<u8>]| {
        words.iter().take(8).map(|word| abbreviate(word)).collect::<Vec<_>>().join(" ")
    };
    let [command, script, count, rest @ ..] = words else { return shown(words) };
    let name = match &command[..] {
        b"EVAL" => name_in(script),
        b"EVALSHA" => HASHES.with_borrow(|hashes| {
            let source = hashes.iter().find(|(_, hash)| hash.as_bytes() == script);
            source.map_or_default(|(source, _)| name_in(source))
        }),
        _ => return shown(words),
    };
    let (keys, arguments) = rest.split_at(number(count));
    let is_lock =
        |key: &&Vec<u8>| !key.starts_with(b"{") && !key.windows(3).any(|part| part == b":fl");
    let locks: Vec<_> = keys.iter().filter(is_lock).cloned().collect();
    format!("{name} {} {}", shown(&locks), shown(arguments))
}

/// The first line of a script is a comment that begins with its name.
fn name_in(source: &[u8]) -> String {
    String::from_utf8_lossy(source.split(|&byte| byte == b' ').nth(1).unwrap_or_default()).into()
}
