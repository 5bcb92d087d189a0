//! Merges unsent acquires or releases into one call, a bundle, which halves the server's work for
//! each. The requests stay outstanding separately, and each gets its own reply.
//!
//! A proxy before several servers may send a call to its first lock's server, which would then
//! grant locks that it does not have. So acquires are bundled only after two proofs:
//!
//! 1. The server sees this very socket, so there is no proxy in between.
//! 2. A bundle of releases has found many locks with different hash tags, which a proxy would have
//!    spread over its servers. Such a bundle does no harm on any server: a lock that it does not
//!    find is released alone. If a later bundle misses a lock, this proof is needed again.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::time::Duration;

use rustc_hash::{FxBuildHasher, FxHashSet};

use super::ConnectionState;
use crate::base::clock::Moment;
use crate::base::log::log;
use crate::base::options::hash_tag;
use crate::protocol::Endpoints;
use crate::protocol::redis::call::{Call, WatermarkKey};
use crate::protocol::redis::command::{Command, PackedArgs};
use crate::protocol::redis::correlation::CorrelationId;
use crate::protocol::redis::request::{Bundle, Kind, Request, RequestId};
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::scripts::{self, Script};

/// The minimum size of a bundle. A smaller one saves the server almost nothing.
const MIN_SIZE: usize = 4;
/// The maximum size of a bundle. A larger one saves little more, and blocks the server for longer.
const MAX_SIZE: usize = 64;
/// How many distinct hash tags prove that there is one server. With two servers behind a proxy,
/// this many land on the same one once in 30,000 times.
const PROOF_TAGS: usize = 16;
/// How long bundling pauses after a bundle has failed. The cause, such as a missing permission, may
/// end.
const PAUSE: Duration = Duration::from_secs(60);

/// The bundling state of a connection.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq))]
pub(super) struct Bundles {
    endpoints: Endpoints,
    allowed: Allowed,
    /// Whether a bundle of releases has ever proved that there is one server.
    was_proved: bool,
    paused_until: Moment,
    /// The hashed lock names of the newest requests, which can still be bundled. All locks differ,
    /// so these requests may be reordered.
    locks: FxHashSet<u64>,
    /// How many of the unsent bytes belong to the requests in `locks`.
    bytes: usize,
    /// Whether the server was sent the source of the acquire bundle, and of the release bundle.
    has_source: [bool; 2],
    /// The replies in the last bundle that are not delivered yet.
    replies: VecDeque<Reply>,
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
    /// None yet. `CLIENT INFO` checks the address once enough requests wait to be written.
    AfterAddressCheck,
    None,
    /// Only releases, until a bundle of them proves or disproves that there is one server.
    ReleasesFirst,
    Releases,
    All,
}

/// The indexes into [`Member::own`].
const LOCK: usize = 0;
const RECORD: usize = 1;
const QUEUE: usize = 2;
const TOKEN: usize = 3;

/// A request that can join a bundle: an acquire or release of an exclusive lock, still encoded.
struct Member<'a> {
    is_release: bool,
    /// Three keys, and the owner token. Each argument costs the server time, so the scripts derive
    /// the fourth key, which a free lock does not need.
    own: [&'a [u8]; 4],
    watermark: Option<&'a [u8]>,
    /// The remaining arguments, which all members of a bundle have in common.
    params: PackedArgs<'a>,
}

fn can_be_bundled(call: &Call) -> bool {
    !call.asking
        && !call.is_guarded
        && (call.calls_script(scripts::acquire()) || call.calls_script(scripts::release()))
}

impl<'a> Member<'a> {
    fn of<T>(request: &'a Request<T>) -> Option<Self> {
        let Kind::Script(call, _) = &request.kind else { return None };
        let mut args = call.command.packed_args();
        // The first three arguments are EVALSHA, the hash and the number of keys.
        let [lock, record, queue, _] = [args.nth(3)?, args.next()?, args.next()?, args.next()?];
        let watermark = if call.watermark == WatermarkKey::Present { args.next() } else { None };
        let own = [lock, record, queue, args.next()?];
        let is_release = call.calls_script(scripts::release());
        Some(Self { is_release, own, watermark, params: args })
    }

    fn is_compatible_with(&self, other: &Self) -> bool {
        (self.is_release, self.watermark) == (other.is_release, other.watermark)
            && self.params == other.params
    }
}

impl Bundles {
    fn allows(&self, member: &Member<'_>) -> bool {
        match self.allowed {
            Allowed::AfterAddressCheck | Allowed::None => false,
            Allowed::ReleasesFirst | Allowed::Releases => member.is_release,
            Allowed::All => true,
        }
    }

    /// Builds the bundle's command for members that are compatible with each other.
    fn command(&mut self, members: &[&Member<'_>], correlation_id: u64) -> Command {
        let (is_release, params) = (members[0].is_release, members[0].params.clone());
        let Script { marked, .. } =
            if is_release { scripts::release_bundle() } else { scripts::acquire_bundle() };
        let has_source = std::mem::replace(&mut self.has_source[usize::from(is_release)], true);
        let (name, script) =
            if has_source { ("EVALSHA", &marked.sha1) } else { ("EVAL", &marked.source) };
        let mut command = Command::with_capacity(name, 160 * members.len());
        let watermark = members[0].watermark;
        command.arg(script).number((3 * members.len() + usize::from(watermark.is_some())) as u64);
        let own = |place: usize| members.iter().map(move |member| member.own[place]);
        for arg in
            [LOCK, QUEUE, RECORD].into_iter().flat_map(own).chain(watermark).chain(own(TOKEN))
        {
            command.packed_arg(arg);
        }
        for param in params {
            command.packed_arg(param);
        }
        command.number(correlation_id);
        command
    }

    /// Updates `allowed` from the replies in a bundle. `requests` begins with the bundle's members.
    fn learn<T>(&mut self, replies: &[Reply], requests: &VecDeque<Request<T>>) {
        if replies.contains(&Reply::Nil) {
            if released_keys(requests).next().is_none() {
                return;
            }
            log!(debug, "a connection bundles no acquires, as its server did not find a lock");
            // If bundles have worked on this connection before, the lease was probably just lost.
            // So allow acquires to be bundled again after further successful releases.
            self.allowed = if self.was_proved { Allowed::ReleasesFirst } else { Allowed::Releases };
        } else if self.allowed == Allowed::ReleasesFirst {
            let keys = released_keys(requests).take(replies.len());
            let tags: FxHashSet<_> = keys.map(|key| hash_tag(key).unwrap_or(key)).collect();
            if tags.len() >= PROOF_TAGS {
                (self.allowed, self.was_proved) = (Allowed::All, true);
            }
        }
    }
}

/// Whether `info`, a reply to `CLIENT INFO`, is about the socket with these endpoints.
///
/// A host may give one local port to sockets with different destinations, so a proxy on this host
/// can have this socket's address. In that case only the server's end tells the two apart. That end
/// is not compared for another host, where NAT may rewrite it, as a Kubernetes Service does.
fn describes_socket(info: &str, Endpoints { local, remote }: Endpoints) -> bool {
    let address = |field: &str| -> Option<SocketAddr> {
        info.split_whitespace().find_map(|word| word.strip_prefix(field))?.parse().ok()
    };
    let is_on_this_host = remote.ip().is_loopback() || remote.ip() == local.ip();
    address("addr=") == Some(local) && (!is_on_this_host || address("laddr=") == Some(remote))
}

/// Returns the lock keys of the releases at the front of `requests`.
fn released_keys<T>(requests: &VecDeque<Request<T>>) -> impl Iterator<Item = &str> {
    requests.iter().map_while(|request| match &request.kind {
        Kind::Script(call, _) if call.calls_script(scripts::release()) => {
            // The first three arguments are EVALSHA, the hash and the number of keys.
            std::str::from_utf8(call.command.args().nth(3)?).ok()
        }
        _ => None,
    })
}

impl<T> ConnectionState<T> {
    /// Enables bundling, subject to the two proofs.
    pub(crate) fn begin_bundling(&mut self, endpoints: Endpoints) {
        self.bundles.get_or_insert_with(|| {
            Box::new(Bundles {
                endpoints,
                allowed: Allowed::AfterAddressCheck,
                was_proved: false,
                paused_until: Moment::from_nanos(0),
                locks: FxHashSet::default(),
                bytes: 0,
                has_source: [false; 2],
                replies: VecDeque::new(),
            })
        });
    }

    /// Returns the bundling state. The `cfg!` lets the compiler drop bundling from the WebAssembly
    /// module.
    fn bundles(&mut self) -> Option<&mut Bundles> {
        self.bundles.as_deref_mut().filter(|_| cfg!(not(target_family = "wasm")))
    }

    /// Adds a call to the unsent bytes, where a bundle may replace it until they are written.
    pub(super) fn queue_call(&mut self, call: &Call, now: Moment) {
        // Most requests are alone, and are written at once.
        let is_busy = self.is_busy();
        let Some(bundles) = self.bundles() else { return call.command.write(&mut self.unsent) };
        let is_member = is_busy
            && bundles.allowed != Allowed::None
            && bundles.paused_until <= now
            && can_be_bundled(call);
        let lock = is_member.then(|| FxBuildHasher.hash_one(call.command.packed_args().nth(3)));
        if lock.is_none_or(|lock| bundles.locks.len() == MAX_SIZE || bundles.locks.contains(&lock))
        {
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

    /// Bundles the newest requests, if there are enough of them. Call this before each write.
    pub(crate) fn bundle(&mut self) {
        let Some((count, bytes, allowed)) = self.stop_gathering() else { return };
        // There may be fewer outstanding requests than were gathered, if a faulty server has sent
        // extra replies.
        if count < MIN_SIZE || self.outstanding.len() < count || self.ended.is_some() {
            return;
        }
        match allowed {
            Allowed::AfterAddressCheck if count >= PROOF_TAGS => self.send_client_info(),
            Allowed::AfterAddressCheck | Allowed::None => {}
            Allowed::ReleasesFirst | Allowed::Releases | Allowed::All => {
                self.unsent.truncate(self.unsent.len() - bytes);
                self.put_in_bundles(self.outstanding.len() - count);
            }
        }
    }

    /// Ends the current run of requests that could be bundled. Returns their number, their size in
    /// bytes, and which of them may be bundled.
    pub(super) fn stop_gathering(&mut self) -> Option<(usize, usize, Allowed)> {
        let bundles = self.bundles().filter(|bundles| bundles.bytes > 0)?;
        let gathered = (bundles.locks.len(), std::mem::take(&mut bundles.bytes), bundles.allowed);
        bundles.locks.clear();
        Some(gathered)
    }

    fn send_client_info(&mut self) {
        let Some(&Request { times, .. }) = self.outstanding.back() else { return };
        let Some(bundles) = self.bundles() else { return };
        bundles.allowed = Allowed::None;
        self.send_as(RequestId(0), Command::new("CLIENT").arg("INFO"), times, Kind::Address);
    }

    /// Encodes the requests from index `start` again: in bundles where enough are compatible, and
    /// the rest alone.
    fn put_in_bundles(&mut self, start: usize) {
        let Some(bundles) = self.bundles.as_deref_mut() else { return };
        let requests: Vec<_> = self.outstanding.range(start..).collect();
        let members: Vec<_> = requests.iter().map(|request| Member::of(request)).collect();
        let mut left: Vec<_> = (0..requests.len()).collect();
        // Each group has its bundle request, if it is a bundle, and the indexes of its members.
        let mut groups = Vec::new();
        while let Some(&first) = left.first() {
            let is_compatible = |at: &mut usize| match (&members[first], &members[*at]) {
                (Some(first), Some(other)) => first.is_compatible_with(other),
                _ => *at == first,
            };
            let places: Vec<_> = left.extract_if(.., is_compatible).collect();
            let group: Vec<_> = places.iter().filter_map(|&at| members[at].as_ref()).collect();
            let Request { id, times, .. } = *requests[first];
            let bundle = (group.len() >= MIN_SIZE && bundles.allows(group[0])).then(|| {
                let correlation_id = CorrelationId::number(id.0, times.sent);
                bundles.command(&group, correlation_id).write(&mut self.unsent);
                let bundle = Bundle {
                    correlation_id: CorrelationId::Number(Some(correlation_id)),
                    size: group.len(),
                };
                Request::new(id, times, Kind::Bundle(bundle))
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

    /// Reorders the outstanding requests from index `start` to match the order on the wire.
    fn expect_in_order(&mut self, start: usize, mut groups: Vec<(Option<Request<T>>, Vec<usize>)>) {
        // Usually there is one group, and nothing has to move.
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

    /// Reads the reply to `CLIENT INFO`.
    pub(super) fn handle_client_info(&mut self, reply: &Reply) {
        let Some(bundles) = self.bundles() else { return };
        if reply.text().is_some_and(|info| describes_socket(info, bundles.endpoints)) {
            bundles.allowed = Allowed::ReleasesFirst;
        } else {
            log!(debug, "a connection sends no bundles, as CLIENT INFO does not show its socket");
        }
    }

    /// Divides the reply to a bundle among its members, which are the next outstanding requests.
    pub(super) fn handle_bundle_reply(
        &mut self,
        Bundle { correlation_id, size }: Bundle,
        sent: Moment,
        reply: Reply,
    ) {
        let bundles = self.bundles.as_deref_mut().filter(|_| cfg!(not(target_family = "wasm")));
        let Some(bundles) = bundles else { return };
        match correlation_id.strip_from(reply) {
            Some(Reply::List(replies)) if replies.len() == size => {
                bundles.learn(&replies, &self.outstanding);
                bundles.replies = replies.into();
            }
            // Both scripts fail as a whole only before they have changed anything.
            Some(Reply::Error(error)) => {
                if error.is_unknown_script() {
                    bundles.has_source = [false; 2];
                } else {
                    log!(
                        debug,
                        "a connection sends no bundles for {PAUSE:?}, as one failed with {}",
                        error.code
                    );
                    bundles.paused_until = sent + PAUSE;
                }
                bundles.replies = vec![Reply::Nil; size].into();
            }
            _ => drop(self.script_result(None, false)),
        }
    }

    /// Takes the oldest request's reply from the last bundle. `Nil` means to send the request
    /// alone.
    pub(super) fn next_bundled_reply(&mut self) -> Option<Reply> {
        self.bundles()?.replies.pop_front()
    }
}

#[cfg(test)]
#[path = "bundles_tests.rs"]
mod tests;
