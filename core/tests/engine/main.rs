//! The engine's tests that may share a process: to link one program is much quicker than to link one for each file. What
//! counts a process's allocations, forks or ends it has a program of its own beside this folder.

#[path = "../common/mod.rs"]
mod common;
mod either;
mod proxy;

mod acl;
mod ambiguous_input;
mod blocking;
mod bundles;
mod cancel;
mod cluster;
mod drop_in;
mod embedded;
mod event_loop;
mod fixed;
mod floods;
mod holders;
mod idioms;
mod kvrocks;
mod listening;
mod lock;
mod measured;
mod old_stores;
mod one_address;
mod other_servers;
mod postgres;
mod recovery;
mod redis_clients;
mod released;
mod released_stores;
mod replicas;
mod resp2;
mod resumption;
mod scripts;
mod sentinel;
mod tls;
mod unix;
mod waiters;
#[cfg(target_os = "linux")]
mod without_pidfd;
