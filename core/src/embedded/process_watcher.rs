//! Watches the processes that hold a lock or are ahead of us in its queue: when one ends, our waiters
//! poll the store immediately, without waiting for its leases to expire. Linux reports the exit
//! through a pidfd, and Windows through a process handle. On macOS, if a pidfd is refused, or if the
//! process runs in another container, we check its file every 50 ms.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::AbortHandle;

use super::open_store::OpenStore;
use crate::base::sync::Mutex;
use crate::process::engine;

/// The polling interval for a process whose exit we can't wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most processes that are watched, as each takes a descriptor. A waiter behind more of them
/// finds the end of the others at its next heartbeat.
const MAX_WATCHED: usize = 256;

/// The liveness of another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The process is alive, as far as we can tell. Has the pid if that is visible to us.
    Alive(Option<i32>),
    /// The process has ended.
    Dead,
    /// The process has closed the store, or its file was removed: its leases end at their TTL.
    Unknown,
}

/// The processes that are watched, and those that have ended lately.
#[derive(Debug, Default)]
pub(super) struct ProcessWatcher {
    known: Mutex<HashMap<String, Watched>>,
    /// A logical clock, which advances for each process passed to [`watch`](Self::watch).
    sequence: AtomicU64,
}

#[derive(Debug)]
struct Watched {
    /// The watcher's logical clock when this process was last requested.
    sequence: u64,
    task: AbortHandle,
}

impl ProcessWatcher {
    /// Also watches these processes. If there are too many, the least recently requested one is
    /// evicted: it has ended, or none of our waiters is behind it any more.
    pub(super) fn watch(&self, store: &Arc<OpenStore>, processes: &[String]) {
        let mut known = self.known.lock();
        for process in processes.iter().filter(|process| !process.is_empty()) {
            let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
            if let Some(watched) = known.get_mut(process) {
                watched.sequence = sequence;
                continue;
            }
            let Ok(engine) = engine::handle() else { return };
            if known.len() >= MAX_WATCHED {
                let oldest = known.iter().min_by_key(|(_, watched)| watched.sequence);
                if let Some(oldest) = oldest.map(|(process, _)| process.clone())
                    && let Some(watched) = known.remove(&oldest)
                {
                    watched.task.abort();
                }
            }
            let task =
                engine.spawn(watch_process(Arc::downgrade(store), process.clone())).abort_handle();
            known.insert(process.clone(), Watched { sequence, task });
        }
    }

    /// Ends all watches, whose tasks would keep the engine's thread alive.
    pub(super) fn stop(&self) {
        self.known.lock().values().for_each(|watched| watched.task.abort());
    }

    fn forget(&self, process: &str) {
        self.known.lock().remove(process);
    }
}

async fn watch_process(store: Weak<OpenStore>, process: String) {
    loop {
        let life = match store.upgrade() {
            Some(store) => store.liveness(&process),
            None => return,
        };
        match life {
            Liveness::Alive(Some(pid)) => wait_for_end(&store, &process, pid).await,
            Liveness::Alive(None) => tokio::time::sleep(POLL_INTERVAL).await,
            // `Unknown`: the process closed the store, or we can't tell. Our waiters poll once, and
            // its leases end at their TTL.
            Liveness::Dead | Liveness::Unknown => break,
        }
    }
    if let Some(store) = store.upgrade() {
        store.poll_all_waiters();
    }
    // The process is not forgotten at once: a queue may still name it, and it would be watched
    // again for nothing.
    tokio::time::sleep(Duration::from_secs(60)).await;
    if let Some(store) = store.upgrade() {
        store.process_watcher.forget(&process);
    }
}

/// Returns when the process with this pid has ended, or when it is time to check its liveness again.
#[cfg(target_os = "linux")]
#[expect(deprecated, reason = "what replaces `with_interest` is not in Tokio 1.49")]
async fn wait_for_end(store: &Weak<OpenStore>, process: &str, pid: i32) {
    use std::os::fd::AsRawFd;

    use rustix::process::{Pid, PidfdFlags, pidfd_open};
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    use crate::process::fork::Inherited;

    // No flags: they need a newer Linux than pidfds do, and we only wait for readability.
    let opened = Pid::from_raw(pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
    let Some(opened) = opened else {
        return tokio::time::sleep(POLL_INTERVAL).await;
    };
    let _inherited = Inherited::register(opened.as_raw_fd());
    // The process may have ended before we opened its pid, and another one may have that pid now.
    let same = store.upgrade().map(|store| store.liveness(process));
    if same != Some(Liveness::Alive(Some(pid))) {
        return;
    }
    // `opened` owns its descriptor, which never changes; `AsyncFd` takes it off the runtime's list
    // before it drops `opened`, which closes it.
    let Ok(opened) = AsyncFd::with_interest(opened, Interest::READABLE) else {
        return tokio::time::sleep(POLL_INTERVAL).await;
    };
    let _ = opened.readable().await;
    if store.upgrade().is_some_and(|store| store.liveness(process) == Liveness::Alive(Some(pid))) {
        // The process has ended, but the kernel has not closed its files yet.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[cfg(windows)]
async fn wait_for_end(store: &Weak<OpenStore>, process: &str, pid: i32) {
    let Some(end) = super::system::ProcessEnd::watch(pid) else {
        return tokio::time::sleep(POLL_INTERVAL).await;
    };
    let lives = || {
        store.upgrade().is_some_and(|store| store.liveness(process) == Liveness::Alive(Some(pid)))
    };
    // The process may have ended before we opened its pid, and another one may have that pid now.
    if lives() {
        end.wait().await;
    }
    if lives() {
        // The process has ended, but its file is still open: in the kernel, or in a virus scanner.
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[cfg(not(any(target_os = "linux", windows)))]
async fn wait_for_end(_store: &Weak<OpenStore>, _process: &str, _pid: i32) {
    tokio::time::sleep(POLL_INTERVAL).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::Moment;
    use crate::embedded::store_file;

    #[test]
    fn the_least_recently_requested_process_is_evicted() {
        let dir = std::env::temp_dir().join(format!("fl-watched-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let file = store_file::prepare(&dir.join("locks.db"), false, false, Moment::NEVER).unwrap();
        let store = OpenStore::new(file, false, Moment::NEVER).unwrap();
        let name = |number: usize| format!("process {number}");
        let watched = |number| store.process_watcher.known.lock().contains_key(&name(number));
        for number in 0..MAX_WATCHED + 50 {
            // Process 0 is watched again in each round, so it is never evicted as the oldest.
            store.watch(&[name(0), name(number)]);
        }
        assert!(watched(0) && watched(MAX_WATCHED + 49));
        assert!(!watched(1), "it made room");
        assert_eq!(store.process_watcher.known.lock().len(), MAX_WATCHED);
        drop(store);
        // Windows does not delete the files while a task still has the store open.
        drop(std::fs::remove_dir_all(dir));
    }
}
