//! The core's tests that can share a process, as one program links much faster than one per file. Tests
//! that count allocations, fork or exit have their own programs in the parent folder.

#[path = "../common/mod.rs"]
mod common;
mod either;
mod proxy;

mod acl;
mod adoption;
mod ambiguous_input;
mod blocking;
mod bundles;
mod cancel;
#[cfg(target_os = "linux")]
mod child_processes;
mod ci;
mod credentials;
mod default_pause;
mod drop_in;
mod embedded;
mod event_loop;
mod eviction;
mod fenced;
mod fenced_file;
mod fenced_sets;
mod fixed;
mod forgotten;
mod full_server;
mod held_sets;
mod holders;
mod idioms;
mod kvrocks;
mod lanes;
mod leases;
mod listening;
mod listing;
mod lock;
mod markers;
mod measured;
mod moved_address;
mod old_stores;
mod one_address;
mod other_servers;
mod password_origins;
mod postgres;
mod recovery;
mod recovery_pause;
mod redis_clients;
mod refused_writes;
mod released_stores;
mod renewal_backlog;
mod replicas;
mod resets;
mod resp2;
mod resumption;
mod scripts;
mod several;
mod shared_sets;
mod sweeps;
mod tls;
mod tls_chains;
mod transactions;
mod twemproxy;
mod unix;
mod waiters;
mod watermark;
#[cfg(target_os = "linux")]
mod without_pidfd;
mod zookeeper;
