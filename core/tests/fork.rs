//! A forked child leaves the parent's leases and connections alone, and opens its own.

#![expect(unsafe_code, reason = "fork has no safe interface")]
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod common;

use crate::common::{LONG_TTL, Stage, connection_id, eventually};
use fencelock::blocking::{Client, Lease};
use fencelock::{ClientOptions, LossReason, Pem};
use fencelock_testserver::{Authority, TestPostgres, TestServer};

/// Runs `work` in a forked child; true if it ran to its end.
fn in_child(work: impl FnOnce()) -> bool {
    // SAFETY: the child runs this test's own code on one thread and ends by _exit; it takes no
    // lock that another thread of the parent may have held.
    unsafe {
        match libc::fork() {
            -1 => panic!("fork failed"),
            0 => {
                let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_ok();
                libc::_exit(i32::from(!done));
            }
            child => {
                let mut status = 0;
                libc::waitpid(child, &raw mut status, 0);
                status == 0
            }
        }
    }
}

fn check_child(client: &Client, held: &mut Option<Lease>) {
    let lease = held.take().unwrap();
    assert!(!lease.is_held());
    assert_eq!(lease.loss(), Some(LossReason::Forked));
    assert_eq!(lease.release().unwrap_err().loss(), Some(LossReason::Forked));
    drop(lease);
    assert!(client.lock("a").try_acquire().unwrap().is_none(), "the parent holds it");
    let own = client.lock("b").acquire().unwrap();
    own.renew().unwrap();
    own.release().unwrap();
    client.close();
}

#[test]
fn a_child_leaves_the_parents_lease_alone_and_takes_its_own() {
    let stage = Stage::new();
    assert_children_leave_the_parent_alone(&stage, &Client::connect(&stage.url()).unwrap());
    assert_children_leave_the_parent_alone(
        &stage,
        &Client::connect(&stage.server.unix_url()).unwrap(),
    );
}

#[test]
fn the_default_label_names_the_child_also_for_a_lock_of_the_parent() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lock = client.lock("a").ttl(LONG_TTL);
    let assert_own_label = || {
        let lease = lock.acquire().unwrap();
        let label = client.inspect("a").unwrap().holder.unwrap().label;
        assert!(label.ends_with(&format!(" pid={}", std::process::id())), "{label}");
        lease.release().unwrap();
    };
    assert_own_label();
    assert!(in_child(assert_own_label));
    assert_own_label();
}

#[test]
fn a_child_has_a_store_in_memory_of_its_own() {
    let client = Client::connect("memory:fork").unwrap();
    let held = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    assert!(in_child(|| {
        assert_eq!(held.loss(), Some(LossReason::Forked));
        let own = client.lock("a").try_acquire().unwrap().unwrap();
        let other = Client::connect("memory:fork").unwrap();
        assert!(other.lock("a").try_acquire().unwrap().is_none());
        own.release().unwrap();
    }));
    held.release().unwrap();
}

/// A single byte from the child on the parent's connection would break its TLS session.
#[test]
fn a_child_leaves_the_parents_tls_alone() {
    let authority = Authority::new();
    let server = TestServer::start_tls(&authority, &authority.issue(&["127.0.0.1"]), false);
    let stage = Stage { server };
    let options = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    let client = Client::connect_with(&stage.server.tls_url(), options).unwrap();
    assert_children_leave_the_parent_alone(&stage, &client);
}

/// This connection began in plain text, and was upgraded.
#[test]
fn a_child_leaves_the_parents_tls_session_at_postgres_alone() {
    let server = TestPostgres::start_tls(&Authority::new().issue(&["127.0.0.1"]));
    let client = Client::connect(&format!("{}?sslmode=require", server.url())).unwrap();
    let mut held = Some(client.lock("a").ttl(LONG_TTL).acquire().unwrap());
    let sockets = || -> Vec<_> {
        let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = open.filter_map(|entry| std::fs::read_link(entry.path()).ok());
        targets
            .filter_map(|path| Some(path.to_str()?.strip_prefix("socket:")?.to_owned()))
            .collect()
    };
    let port = format!(":{:04X}", server.port());
    let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let mut parents = sockets();
    let to_server: Vec<_> =
        rows.filter(|row| row[2].ends_with(&port)).map(|row| format!("[{}]", row[9])).collect();
    parents.retain(|socket| to_server.contains(socket));
    assert!(!parents.is_empty());
    for _ in 0..3 {
        assert!(in_child(|| {
            assert!(!sockets().iter().any(|socket| parents.contains(socket)));
            check_child(&client, &mut held);
        }));
    }
    let lease = held.unwrap();
    lease.renew().unwrap();
    let open = sockets();
    assert!(parents.iter().all(|socket| open.contains(socket)), "the parent had to reconnect");
    lease.release().unwrap();
}

fn assert_children_leave_the_parent_alone(stage: &Stage, client: &Client) {
    let ids = |stage: &Stage| -> Vec<_> {
        stage.connections().iter().map(|line| connection_id(line).to_owned()).collect()
    };
    let mut held = Some(client.lock("a").ttl(LONG_TTL).acquire().unwrap());
    let before = ids(stage);
    for _ in 0..20 {
        assert!(in_child(|| check_child(client, &mut held)));
    }
    let lease = held.unwrap();
    assert!(lease.is_held());
    lease.renew().unwrap();
    assert!(stage.query::<u64>("EXISTS a") == 1 && stage.is_clean("b"));
    // The children's own connections are gone, the parent's are as they were.
    eventually("the children's connections end", || {
        ids(stage).iter().all(|id| before.contains(id))
    });
    lease.release().unwrap();
    assert!(stage.is_clean("a"));
}

#[test]
fn a_child_does_not_keep_the_parents_subscription_alive() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    assert!(in_child(|| {
        // None of the child's open sockets may be one of the parent's.
        let sockets = std::fs::read_dir("/proc/self/fd").unwrap().filter(|entry| {
            let target = std::fs::read_link(entry.as_ref().unwrap().path());
            target.is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
        });
        let parents = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        let port = format!(":{:04X} ", stage.server.port());
        let ours: Vec<String> = parents
            .lines()
            .filter(|line| line.contains(&port))
            .filter_map(|line| line.split_whitespace().nth(9).map(|inode| format!("[{inode}]")))
            .collect();
        for socket in sockets {
            let target = std::fs::read_link(socket.unwrap().path()).unwrap();
            let target = target.to_string_lossy().into_owned();
            assert!(!ours.iter().any(|inode| target.ends_with(inode)), "{target} is inherited");
        }
    }));
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
}

#[test]
fn parent_and_child_never_draw_the_same_token() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    client.lock("a").ttl(LONG_TTL).acquire().unwrap().release().unwrap();
    assert!(in_child(|| std::mem::forget(
        client.lock("a").ttl(LONG_TTL).renew(false).acquire().unwrap()
    )));
    // If the parent drew the child's token, the server would treat its acquire as a retry and grant it.
    for _ in 0..16 {
        assert!(client.lock("a").try_acquire().unwrap().is_none(), "it is the child's");
    }
}

/// Forks without running `pthread_atfork` handlers, as glibc's `_Fork` does.
#[test]
#[cfg(target_os = "linux")]
fn a_child_of_a_fork_without_handlers_holds_nothing() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    // SAFETY: the child only reads a number and exits. It takes no lock, not even the allocator's,
    // that another thread of the parent may have held.
    let status = unsafe {
        match libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0) {
            -1 => panic!("fork failed"),
            0 => libc::_exit(i32::from(lease.is_held())),
            child => {
                let mut status = 0;
                libc::waitpid(libc::pid_t::try_from(child).unwrap(), &raw mut status, 0);
                status
            }
        }
    };
    assert_eq!(status, 0, "the child believes that it holds the lock");
    assert!(lease.is_held());
    lease.release().unwrap();
}
