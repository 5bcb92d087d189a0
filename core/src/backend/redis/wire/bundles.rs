//! Sends acquires or releases that wait to be written as one call, a bundle, which halves the
//! server's work for each. The requests stay outstanding one by one, and get their own answers.
//!
//! A proxy before several servers may send a call to its first lock's server, which would then
//! grant locks that it does not have. So acquires are bundled only after two proofs:
//!
//! 1. The server sees the address of this very socket, so no proxy is between.
//! 2. A bundle of releases has found many locks with different hash tags, which a proxy would have
//!    spread over its servers. Such a bundle does no harm on any server: a lock that it does not
//!    find is asked for alone. If a later one misses a lock, this proof is needed again.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::Wire;
use crate::backend::redis::command::{Command, PackedArgs};
use crate::backend::redis::mark::Mark;
use crate::backend::redis::protocol::Call;
use crate::backend::redis::request::{Bundle, Kind, Request, RequestId};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::scripts::{self, Script};
use crate::base::clock::Moment;
use crate::base::options::hash_tag;

/// A smaller bundle saves the server next to nothing.
const FEWEST: usize = 4;
/// A larger bundle saves little more, and the server serves nobody else meanwhile.
const MOST: usize = 64;
/// Behind a proxy, two servers would have so many hash tags on one of them once in 30,000 times.
const PROOF: usize = 16;
/// After a bundle has failed, requests go alone for so long: the cause may pass, as a missing permission does.
const PAUSE: Duration = Duration::from_secs(60);

/// What a connection knows for its bundles.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(super) struct Bundles {
    own_address: SocketAddr,
    allowed: Allowed,
    /// Whether a bundle of releases has ever proved that there is one server.
    was_proved: bool,
    paused_until: Moment,
    /// The hashes of the locks of the last requests, which can still be bundled. All locks differ,
    /// so the order of these requests does not matter.
    locks: FxHashSet<u64>,
    /// How many of the unsent bytes are theirs.
    bytes: usize,
    /// Whether the server has got the text of the script for acquires, and for releases.
    has_text: [bool; 2],
    /// The answers of the last bundle that are not passed on yet.
    answers: VecDeque<Reply>,
}

#[cfg(feature = "model")]
impl std::hash::Hash for Bundles {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (self.allowed, self.bytes).hash(state);
    }
}

/// Which requests may be bundled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Allowed {
    /// None yet: the server is asked for our address once enough requests wait.
    AfterAsking,
    None,
    /// Releases, until one of their bundles decides about acquires.
    ReleasesFirst,
    Releases,
    All,
}

/// The places in [`Member::own`].
const LOCK: usize = 0;
const RECORD: usize = 1;
const QUEUE: usize = 2;
const TOKEN: usize = 4;

/// An acquire or a release of an exclusive lock, in its packed arguments.
struct Member<'a> {
    is_release: bool,
    /// The four keys, and the owner token.
    own: [&'a [u8]; 5],
    /// The remaining arguments, which all members of a bundle have in common.
    terms: PackedArgs<'a>,
}

fn can_be_bundled(call: &Call) -> bool {
    !call.asking && (call.is_of(scripts::acquire()) || call.is_of(scripts::release()))
}

impl<'a> Member<'a> {
    fn of<T>(request: &'a Request<T>) -> Option<Self> {
        let Kind::Script(call, _) = &request.kind else { return None };
        let mut args = call.command.packed_args();
        // The first three arguments are EVALSHA, the hash and the number of keys.
        let own = [args.nth(3)?, args.next()?, args.next()?, args.next()?, args.next()?];
        Some(Self { is_release: call.is_of(scripts::release()), own, terms: args })
    }

    fn goes_with(&self, other: &Self) -> bool {
        self.is_release == other.is_release && self.terms == other.terms
    }
}

impl Bundles {
    fn allows(&self, member: &Member<'_>) -> bool {
        match self.allowed {
            Allowed::AfterAsking | Allowed::None => false,
            Allowed::ReleasesFirst | Allowed::Releases => member.is_release,
            Allowed::All => true,
        }
    }

    /// The call for members that go with each other.
    fn command(&mut self, members: &[&Member<'_>], mark: u64) -> Command {
        let (is_release, terms) = (members[0].is_release, members[0].terms.clone());
        let Script { marked, .. } =
            if is_release { scripts::release_bundle() } else { scripts::acquire_bundle() };
        let has_text = std::mem::replace(&mut self.has_text[usize::from(is_release)], true);
        let (name, script) =
            if has_text { ("EVALSHA", &marked.sha1) } else { ("EVAL", &marked.source) };
        let mut command = Command::with_capacity(name, 160 * members.len());
        // Each text costs the server time, so the scripts derive the keys that a free lock does not need.
        let keys: &[usize] = if is_release { &[LOCK, QUEUE] } else { &[LOCK, QUEUE, RECORD] };
        command.arg(script).number((keys.len() * members.len()) as u64);
        for &place in keys.iter().chain(&[TOKEN]) {
            for member in members {
                command.packed_arg(member.own[place]);
            }
        }
        for term in terms {
            command.packed_arg(term);
        }
        command.number(mark);
        command
    }

    /// Notes what the answers to a bundle say about the server. `requests` begins with its members.
    fn learn<T>(&mut self, answers: &[Reply], requests: &VecDeque<Request<T>>) {
        if answers.contains(&Reply::Nil) {
            if released_keys(requests).next().is_none() {
                return;
            }
            tracing::debug!("a connection bundles no acquires, as its server did not find a lock");
            // After a proof, a lost lease is the likelier cause.
            self.allowed = if self.was_proved { Allowed::ReleasesFirst } else { Allowed::Releases };
        } else if self.allowed == Allowed::ReleasesFirst {
            let keys = released_keys(requests).take(answers.len());
            let tags: FxHashSet<_> = keys.map(|key| hash_tag(key).unwrap_or(key)).collect();
            if tags.len() >= PROOF {
                (self.allowed, self.was_proved) = (Allowed::All, true);
            }
        }
    }
}

/// The keys of the locks that the first requests release.
fn released_keys<T>(requests: &VecDeque<Request<T>>) -> impl Iterator<Item = &str> {
    requests.iter().map_while(|request| match &request.kind {
        Kind::Script(call, _) if call.is_of(scripts::release()) => {
            // The first three arguments are EVALSHA, the hash and the number of keys.
            std::str::from_utf8(call.command.args().nth(3)?).ok()
        }
        _ => None,
    })
}

impl<T> Wire<T> {
    /// Has requests bundled from now on, if the server proves fit for it. `own_address` is the
    /// address of this end of the socket.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn begin_bundling(&mut self, own_address: SocketAddr) {
        self.bundles.get_or_insert_with(|| {
            Box::new(Bundles {
                own_address,
                allowed: Allowed::AfterAsking,
                was_proved: false,
                paused_until: Moment::from_nanos(0),
                locks: FxHashSet::default(),
                bytes: 0,
                has_text: [false; 2],
                answers: VecDeque::new(),
            })
        });
    }

    /// The constant lets the compiler leave all this out of the WebAssembly module.
    fn bundles(&mut self) -> Option<&mut Bundles> {
        self.bundles.as_deref_mut().filter(|_| cfg!(not(target_family = "wasm")))
    }

    /// Adds a call to the unsent bytes, where a bundle may replace it until they are written.
    pub(super) fn put_call(&mut self, call: &Call, now: Moment) {
        // Most requests are alone, and are written at once.
        let is_busy = self.is_busy();
        let Some(bundles) = self.bundles() else { return call.command.write(&mut self.unsent) };
        let is_member = is_busy
            && bundles.allowed != Allowed::None
            && bundles.paused_until <= now
            && can_be_bundled(call);
        let lock = is_member.then(|| FxBuildHasher.hash_one(call.command.packed_args().nth(3)));
        if lock.is_none_or(|lock| bundles.locks.len() == MOST || bundles.locks.contains(&lock)) {
            self.bundle();
        }
        let before = self.unsent.len();
        call.command.write(&mut self.unsent);
        let bytes = self.unsent.len() - before;
        if let (Some(lock), Some(bundles)) = (lock, self.bundles()) {
            bundles.locks.insert(lock);
            bundles.bytes += bytes;
        }
    }

    /// Bundles the last requests, as far as that pays. Call it before you write.
    pub(crate) fn bundle(&mut self) {
        let Some((count, bytes, allowed)) = self.stop_gathering() else { return };
        // A server that sends surplus answers may have ended some of them.
        if count < FEWEST || self.outstanding.len() < count || self.ended.is_some() {
            return;
        }
        match allowed {
            Allowed::AfterAsking if count >= PROOF => self.ask_for_address(),
            Allowed::AfterAsking | Allowed::None => {}
            Allowed::ReleasesFirst | Allowed::Releases | Allowed::All => {
                self.unsent.truncate(self.unsent.len() - bytes);
                self.put_in_bundles(self.outstanding.len() - count);
            }
        }
    }

    /// Leaves the last requests as they are. Returns how many could have been bundled, their bytes,
    /// and what is allowed.
    pub(super) fn stop_gathering(&mut self) -> Option<(usize, usize, Allowed)> {
        let bundles = self.bundles().filter(|bundles| bundles.bytes > 0)?;
        let gathered = (bundles.locks.len(), std::mem::take(&mut bundles.bytes), bundles.allowed);
        bundles.locks.clear();
        Some(gathered)
    }

    fn ask_for_address(&mut self) {
        let Some(&Request { times, .. }) = self.outstanding.back() else { return };
        let Some(bundles) = self.bundles() else { return };
        bundles.allowed = Allowed::None;
        self.send_as(RequestId(0), Command::new("CLIENT").arg("INFO"), times, Kind::Address);
    }

    /// Sends the requests from this place on anew: those that go with enough others in a bundle, the
    /// rest alone.
    fn put_in_bundles(&mut self, start: usize) {
        let Some(bundles) = self.bundles.as_deref_mut() else { return };
        let requests: Vec<_> = self.outstanding.range(start..).collect();
        let members: Vec<_> = requests.iter().map(|request| Member::of(request)).collect();
        let mut left: Vec<_> = (0..requests.len()).collect();
        // Each group of requests by their places, with what stands before them if it is a bundle.
        let mut groups = Vec::new();
        while let Some(&first) = left.first() {
            let goes_along = |at: &mut usize| match (&members[first], &members[*at]) {
                (Some(first), Some(other)) => first.goes_with(other),
                _ => *at == first,
            };
            let places: Vec<_> = left.extract_if(.., goes_along).collect();
            let group: Vec<_> = places.iter().filter_map(|&at| members[at].as_ref()).collect();
            let Request { id, times, .. } = *requests[first];
            let bundle = (group.len() >= FEWEST && bundles.allows(group[0])).then(|| {
                let mark = Mark::number(id.0, times.sent);
                bundles.command(&group, mark).write(&mut self.unsent);
                let bundle = Bundle { mark: Mark::Number(Some(mark)), size: group.len() };
                Request { id, times, kind: Kind::Bundle(bundle) }
            });
            for &at in places.iter().filter(|_| bundle.is_none()) {
                if let Kind::Script(call, _) = &requests[at].kind {
                    call.command.write(&mut self.unsent);
                }
            }
            groups.push((bundle, places));
        }
        self.expect_in_order(start, groups);
    }

    /// Puts the outstanding requests from this place on into the order in which they are written.
    fn expect_in_order(&mut self, start: usize, mut groups: Vec<(Option<Request<T>>, Vec<usize>)>) {
        // As a rule all go together, and need not be moved.
        if let [(bundle, _)] = &mut groups[..] {
            if let Some(bundle) = bundle.take() {
                self.outstanding.insert(start, bundle);
            }
            return;
        }
        let mut requests: Vec<_> = self.outstanding.drain(start..).map(Some).collect();
        for (bundle, places) in groups {
            self.outstanding.extend(bundle);
            self.outstanding.extend(places.into_iter().filter_map(|at| requests[at].take()));
        }
    }

    /// Reads the answer to `CLIENT INFO`.
    pub(super) fn address_told(&mut self, said: &Reply) {
        let Some(bundles) = self.bundles() else { return };
        let seen = said.text().and_then(|said| {
            said.split_whitespace().find_map(|field| field.strip_prefix("addr="))?.parse().ok()
        });
        if seen == Some(bundles.own_address) {
            bundles.allowed = Allowed::ReleasesFirst;
        } else {
            tracing::debug!(
                "a connection sends no bundles, as CLIENT INFO does not show its address"
            );
        }
    }

    /// Divides the answer to a bundle among its members, which are the next outstanding requests.
    pub(super) fn bundle_answered(
        &mut self,
        Bundle { mark, size }: Bundle,
        sent: Moment,
        said: Reply,
    ) {
        let bundles = self.bundles.as_deref_mut().filter(|_| cfg!(not(target_family = "wasm")));
        let Some(bundles) = bundles else { return };
        match mark.take_off(said) {
            Some(Reply::List(answers)) if answers.len() == size => {
                bundles.learn(&answers, &self.outstanding);
                bundles.answers = answers.into();
            }
            // Both scripts fail as a whole only before they have changed anything.
            Some(Reply::Error(error)) => {
                if error.is_unknown_script() {
                    bundles.has_text = [false; 2];
                } else {
                    tracing::debug!(
                        "a connection sends no bundles for {PAUSE:?}, as one failed with {}",
                        error.code
                    );
                    bundles.paused_until = sent + PAUSE;
                }
                bundles.answers = vec![Reply::Nil; size].into();
            }
            _ => drop(self.own_answer(None)),
        }
    }

    /// The answer to the oldest request, if that came in a bundle's. `Nil` says to ask alone.
    pub(super) fn next_of_bundle(&mut self) -> Option<Reply> {
        self.bundles()?.answers.pop_front()
    }
}

#[cfg(test)]
#[path = "bundles_tests.rs"]
mod tests;
