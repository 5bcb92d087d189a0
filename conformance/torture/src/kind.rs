//! The kinds of faults.

use fencelock_conformance::backend::Backend;

/// A kind of fault. Those for which [`voids_exclusion`](Self::voids_exclusion) is true can lead to
/// two holders, and the fenced store must then refuse the older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A client is suspended for about one TTL (SIGSTOP, SIGCONT).
    ClientStop,
    /// A client is suspended for longer than any TTL.
    ClientStopLong,
    /// A client is killed (SIGKILL).
    ClientKill,
    /// A client's runtime is blocked by a computation, for longer than most leases.
    ClientBlock,
    /// A client forks. The child checks the parent's lease, and acquires a lock of its own.
    ClientFork,
    /// The server is suspended for about one TTL. In an ensemble it is one server, often the
    /// leader.
    ServerStop,
    /// The server is suspended for longer than any TTL.
    ServerStopLong,
    /// The server, or one server of an ensemble, is killed and restarted with its data.
    /// `PostgreSQL` is shut down cleanly.
    ServerRestart,
    /// The server is killed, and restarted without its data.
    ServerRestartEmpty,
    /// The server ends every connection: CLIENT KILL, or `pg_terminate_backend`.
    Disconnect,
    /// CLIENT PAUSE.
    Pause,
    /// SCRIPT FLUSH.
    ScriptFlush,
    /// The server's clock is set forward.
    ClockForward,
    /// The server's clock is set back.
    ClockBack,
    /// One lock's key is deleted.
    Delete,
    /// FLUSHALL.
    Flush,
    /// The server evicts all keys that have an expiry. A run with this kind has a server with the
    /// policy `volatile-lru`.
    Evict,
    /// The server has no memory left. With `volatile-lru`, it first evicts what it can.
    OutOfMemory,
    /// Requests and replies are delayed, independently on each connection.
    Delay,
    /// Messages about grants are dropped.
    DropMessages,
    /// Requests arrive, but the connection is cut before the reply.
    CutReply,
    /// All traffic is silently dropped, and then the connections are reset.
    BlackHole,
    /// Connections are cut.
    Cut,
    /// A client's disk has no room left.
    DiskFull,
    /// Another program holds the file's write lock, or a row lock on a lock's row.
    Locked,
    /// A server of an ensemble is partitioned from the others.
    Partition,
    /// A client reads every file of the store, as a backup in its process would.
    ReadStore,
    /// A replica takes over from its primary, which stays up.
    FailOver,
    /// A primary is killed, and comes back as a replica of the one that took its place.
    PrimaryKill,
    /// A primary is suspended until a replica has taken over.
    PrimaryStop,
    /// A lock's slot is moved to another server of the cluster.
    MoveSlot,
    /// All processes of a `PostgreSQL` are killed, and it starts again without its last commits.
    Crash,
    /// One `PostgreSQL` process is killed, so the server ends the others and runs crash recovery.
    CrashInPlace,
    /// `PostgreSQL` crashes, and a replica that has missed the last commits is promoted.
    Promotion,
}

impl FaultKind {
    /// Every kind.
    pub const ALL: [Self; 34] = [
        Self::ClientStop,
        Self::ClientStopLong,
        Self::ClientKill,
        Self::ClientBlock,
        Self::ClientFork,
        Self::ServerStop,
        Self::ServerStopLong,
        Self::ServerRestart,
        Self::ServerRestartEmpty,
        Self::Disconnect,
        Self::Pause,
        Self::ScriptFlush,
        Self::ClockForward,
        Self::ClockBack,
        Self::Delete,
        Self::Flush,
        Self::Evict,
        Self::OutOfMemory,
        Self::Delay,
        Self::DropMessages,
        Self::CutReply,
        Self::BlackHole,
        Self::Cut,
        Self::DiskFull,
        Self::Locked,
        Self::Partition,
        Self::ReadStore,
        Self::FailOver,
        Self::PrimaryKill,
        Self::PrimaryStop,
        Self::MoveSlot,
        Self::Crash,
        Self::CrashInPlace,
        Self::Promotion,
    ];

    /// The kind's name in logs and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClientStop => "client-stop",
            Self::ClientStopLong => "client-stop-long",
            Self::ClientKill => "client-kill",
            Self::ClientBlock => "client-block",
            Self::ClientFork => "client-fork",
            Self::ServerStop => "server-stop",
            Self::ServerStopLong => "server-stop-long",
            Self::ServerRestart => "server-restart",
            Self::ServerRestartEmpty => "server-restart-empty",
            Self::Disconnect => "disconnect",
            Self::Pause => "pause",
            Self::ScriptFlush => "script-flush",
            Self::ClockForward => "clock-forward",
            Self::ClockBack => "clock-back",
            Self::Delete => "delete",
            Self::Flush => "flush",
            Self::Evict => "evict",
            Self::OutOfMemory => "out-of-memory",
            Self::Delay => "delay",
            Self::DropMessages => "deaf",
            Self::CutReply => "cut-reply",
            Self::BlackHole => "hole",
            Self::Cut => "cut",
            Self::DiskFull => "disk-full",
            Self::Locked => "locked",
            Self::Partition => "partition",
            Self::ReadStore => "read-store",
            Self::FailOver => "fail-over",
            Self::PrimaryKill => "primary-kill",
            Self::PrimaryStop => "primary-stop",
            Self::MoveSlot => "move-slot",
            Self::Crash => "crash",
            Self::CrashInPlace => "crash-in-place",
            Self::Promotion => "promotion",
        }
    }

    /// Parses a kind's name.
    ///
    /// # Errors
    ///
    /// Fails if no kind has this name.
    pub fn named(name: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == name);
        found.ok_or_else(|| format!("no kind of fault: {name}"))
    }

    /// Whether this fault breaks the assumptions of mutual exclusion
    /// (`docs/reference/guarantees.md`).
    pub const fn voids_exclusion(self) -> bool {
        matches!(
            self,
            Self::ServerRestartEmpty
                | Self::ClockForward
                | Self::Delete
                | Self::Flush
                | Self::FailOver
                | Self::PrimaryKill
                | Self::PrimaryStop
        )
    }

    /// Whether the recovery pause keeps holders apart through this fault, as the old server has
    /// stopped. The default pause does so only for a holder that is back in time.
    pub const fn is_covered_by_pause(self) -> bool {
        matches!(self, Self::ServerRestartEmpty | Self::PrimaryKill)
    }

    /// Whether the server may lose its last fences, so that the next ones depend on its clock.
    pub const fn forgets_fences(self) -> bool {
        matches!(self, Self::ServerRestartEmpty | Self::Flush | Self::Evict | Self::OutOfMemory)
    }

    /// Whether this fault can keep a client from reaching the server.
    pub const fn delays_clients(self) -> bool {
        !matches!(
            self,
            Self::ClientBlock
                | Self::ClientFork
                | Self::ScriptFlush
                | Self::ClockBack
                | Self::Delete
                | Self::Evict
                | Self::DropMessages
        )
    }

    /// Whether this fault can be injected on the backend.
    pub const fn is_supported_on(self, backend: Backend) -> bool {
        let only_file = matches!(self, Self::DiskFull | Self::Locked | Self::ReadStore);
        let everywhere = matches!(
            self,
            Self::ClientStop
                | Self::ClientStopLong
                | Self::ClientKill
                | Self::ClientBlock
                | Self::ClientFork
                | Self::Delete
        );
        let on_network = matches!(self, Self::Delay | Self::CutReply | Self::BlackHole | Self::Cut);
        let of_group = matches!(self, Self::FailOver | Self::PrimaryKill | Self::PrimaryStop);
        let of_server =
            matches!(self, Self::ServerStop | Self::ServerStopLong | Self::ServerRestart);
        let only_postgres = matches!(self, Self::Crash | Self::CrashInPlace | Self::Promotion);
        match backend {
            Backend::Sentinel => everywhere || on_network || of_group,
            Backend::Cluster => {
                everywhere || on_network || of_group || matches!(self, Self::MoveSlot)
            }
            Backend::Redis => {
                !only_file
                    && !of_group
                    && !only_postgres
                    && !matches!(self, Self::Partition | Self::MoveSlot)
            }
            Backend::File => only_file || everywhere,
            Backend::Memory => false,
            Backend::Kubernetes => everywhere || on_network || of_server,
            Backend::ZooKeeper => {
                everywhere || on_network || of_server || matches!(self, Self::Partition)
            }
            Backend::Postgres => {
                everywhere
                    || on_network
                    || of_server
                    || only_postgres
                    || matches!(self, Self::Disconnect | Self::Locked)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_parses_from_its_name_and_has_a_backend() {
        for kind in FaultKind::ALL {
            assert_eq!(FaultKind::named(kind.name()), Ok(kind));
            assert!(
                Backend::ALL.into_iter().any(|backend| kind.is_supported_on(backend)),
                "{kind:?}"
            );
        }
    }
}
