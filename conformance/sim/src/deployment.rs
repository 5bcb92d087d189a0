//! The interface of simulated servers.

use std::time::Duration;

use crate::io::Io;
use crate::network::{NodeId, SocketId};
use crate::plan::{Fault, Feature};

/// All servers of one backend, with the links between them. A deployment has no clock and no
/// randomness other than those of [`Io`], and iterates over no hash map.
pub trait Deployment {
    /// The URL for the clients.
    fn url(&self) -> String;

    /// What the deployment supports and promises.
    fn profile(&self) -> Profile;

    /// The node that listens at an address.
    fn resolve(&self, host: &str, port: u16) -> Option<NodeId>;

    /// The shard of a node; `None` if the node may matter for every lock.
    fn shard_of_node(&self, _node: NodeId) -> Option<usize> {
        None
    }

    /// The shard of a lock; `None` if the lock may depend on every node.
    fn shard_of_lock(&self, _lock: &str) -> Option<usize> {
        None
    }

    /// The number of primaries over which the locks are spread.
    fn primaries(&self) -> usize {
        1
    }

    /// The index of a lock's primary among those.
    fn primary_of_lock(&self, _lock: &str) -> usize {
        0
    }

    /// The holders and waiters of a lock, by the servers that are in charge; `None` while no server
    /// can tell.
    fn lock_state(&self, lock: &str, now: Duration) -> Option<LockState>;

    /// How much two clients' readings of the servers' clock can differ at one moment.
    fn clock_error(&self) -> Duration {
        // A due time is rounded to a ms.
        crate::ms(1)
    }

    /// The [`Entry::id`] of an owner token.
    fn entry_id(&self, token: &str) -> String {
        token.to_owned()
    }

    /// The [further features](crate::extras) that runs may use. They need the next four methods.
    fn extras(&self) -> &'static [Feature] {
        &[]
    }

    /// Whether a lease can be detached and adopted. Otherwise the client must refuse both.
    fn can_pass(&self) -> bool {
        false
    }

    /// Whether a caller claims a lock with a fixed expiry by a renewal, which has no guard against
    /// late copies.
    fn claims_by_renewal(&self) -> bool {
        false
    }

    /// The exclusive holder of a lock, by the servers that are in charge.
    fn holder(&self, _lock: &str, _now: Duration) -> Option<Holder> {
        None
    }

    /// Applies the features that are settings of the servers or of the URL.
    fn configure(&mut self, _features: &[Feature]) {}

    /// Makes the servers require the rotating password.
    fn require_login(&mut self) {}

    /// Ends all logins after the password has changed. Servers that could also refuse the next
    /// request close the connections only if `disconnects`.
    fn end_logins(&mut self, _io: &mut Io, _disconnects: bool) {}

    /// Handles a new connection, and returns whether the node accepts it.
    fn accept(&mut self, io: &mut Io, node: NodeId, socket: SocketId) -> bool;

    /// Handles bytes from a client, which may end in the middle of a message.
    fn receive(&mut self, io: &mut Io, socket: SocketId, bytes: &[u8]);

    /// Handles the end of a connection that the deployment has not closed itself.
    fn hang_up(&mut self, io: &mut Io, socket: SocketId);

    /// When to call [`handle_timeout`](Self::handle_timeout); `Duration::MAX` for never.
    fn next_timeout(&self) -> Duration;

    /// Runs the timers that are due.
    fn handle_timeout(&mut self, io: &mut Io);

    /// Starts one of the [`Profile::faults`], and [reports](Io::disturb) its effects. The
    /// deployment ends the fault by itself, within the fault's length.
    fn inject(&mut self, io: &mut Io, fault: &Fault);

    /// Whether the servers have data that goes away only when a client tries a further lock.
    fn needs_sweep(&self) -> bool {
        false
    }

    /// Describes the locks, waiters and other data that should be gone when no client is at work.
    /// The one marker of the periodic job stays.
    fn leftovers(&mut self, io: &mut Io) -> Vec<String>;
}

/// The holder of a lock, as a server has it.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The owner token, or the name of its node.
    pub token: String,
    /// The id by which an inspection shows the holder.
    pub id: String,
}

/// A lock, as the servers have it.
#[derive(Clone, Debug, Default)]
pub struct LockState {
    /// The holders, and then the waiters in their order.
    pub entries: Vec<Entry>,
    /// Whether the servers neither grant the lock nor cancel claims, as while its slot moves.
    pub is_frozen: bool,
    /// Whether a waiter may find no slot but that of a disconnected holder without an entry.
    pub lacks_free_slot: bool,
}

/// A holder or a waiter of a lock.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The owner token, or what the servers store in its place.
    pub id: String,
    /// The label; empty if the servers have lost it.
    pub label: String,
    /// Whether the entry is a lease, and not a place in the queue.
    pub is_holder: bool,
    /// When the lease ends, in true time; `Duration::MAX` if the entry has no end of its own.
    pub until: Duration,
    /// The fencing token of the grant. Only Redis reports it.
    pub fence: Option<u64>,
    /// The holder's slot. Only Redis reports it.
    pub slot: Option<u16>,
}

impl Entry {
    pub(crate) fn holder(id: &str, label: &str, until: Duration) -> Self {
        Self {
            id: id.to_owned(),
            label: label.to_owned(),
            is_holder: true,
            until,
            fence: None,
            slot: None,
        }
    }

    pub(crate) fn waiter(id: &str, label: &str) -> Self {
        Self { is_holder: false, ..Self::holder(id, label, Duration::MAX) }
    }
}

/// How a waiter learns that it may have the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handover {
    /// The server grants the lock, and sends a message.
    Message,
    /// The waiter polls.
    Poll,
    /// The server reports that the node ahead is gone. A place lasts as long as its session.
    Session,
    /// The waiter watches the lock, and takes it itself. Any outage can cost it its place.
    Watch,
}

/// What a [`Deployment`] supports and promises.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    /// The number of nodes that clients can connect to.
    pub nodes: usize,
    /// The names of the deployment's own faults. Those of the network and the clients come on top.
    pub faults: &'static [&'static str],
    /// The features that the workload must not use.
    pub unsupported: &'static [Feature],
    /// The TTLs that the workload chooses from, in ms.
    pub ttls: &'static [u64],
    /// The longest outage that a renewed lease with this TTL must survive.
    pub tolerated_outage: fn(Duration) -> Duration,
    /// How soon after the last fault each client must be able to acquire a free lock.
    pub recovery: Duration,
    /// Whether an acquire or a renewal also waits for replicas.
    pub waits_for_replicas: bool,
    /// Whether the time to notice a silent connection grows with the TTL.
    pub notices_silence_late: bool,
    /// Whether a client keeps a silent connection open for the response to a forced release.
    pub keeps_silent_connections: bool,
    /// How a waiter learns that it may have the lock.
    pub handover: Handover,
}

impl Profile {
    pub(crate) fn longest_ttl(&self) -> Duration {
        crate::ms(self.ttls.iter().copied().max().unwrap_or(0))
    }
}
