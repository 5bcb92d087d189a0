//! A credentials function that is slow, hangs or panics. The scenarios have the rotations.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod simulated_time;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, Credentials, ErrorKind};

use crate::common::{Stage, eventually, patient};

/// Connects as `app` with the password `old`. After `rotate` has replaced that by `new`, the
/// function's next call hangs, so that only the call after it has the new password.
fn assert_one_attempt_waits_for_the_function(url: &str, rotate: impl FnOnce()) {
    let ((_keep_hanging, hang), is_rotated) =
        (mpsc::channel::<()>(), Arc::new(AtomicBool::new(false)));
    let (hang, has_new_password) = (Mutex::new(Some(hang)), is_rotated.clone());
    let options = patient().credentials(move || {
        if !has_new_password.load(Ordering::SeqCst) {
            return Ok(Credentials::new("app", "old"));
        }
        let first = hang.lock().unwrap().take();
        first.map_or(Ok(()), |hang| hang.recv()).map(|()| Credentials::new("app", "new"))
    });
    let client = Client::connect_with(url, options).unwrap();
    // A result is reused for 250 ms, and nothing shows when that time is over.
    std::thread::sleep(Duration::from_millis(250));
    is_rotated.store(true, Ordering::SeqCst);
    rotate();
    assert!(client.lock("a").ttl(Duration::from_secs(300)).try_acquire().unwrap().is_some());
}

#[test]
fn one_attempt_waits_for_a_slow_function_after_a_rotation() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >old ~* &* +@all");
    assert_one_attempt_waits_for_the_function(&stage.url(), || {
        stage.query::<()>("ACL SETUSER app resetpass >new");
        stage.query::<u64>("CLIENT KILL USER app");
    });
}

mod ci {
    use fencelock_testserver::TestCluster;

    use super::assert_one_attempt_waits_for_the_function;

    #[test]
    fn one_attempt_waits_for_a_slow_function_in_a_cluster() {
        let cluster = TestCluster::start(3, 0);
        let run = |command: &str| {
            let words: Vec<_> = command.split(' ').collect();
            for slot in [0, 8000, 16_000] {
                let mut node = cluster.owner_of(slot).connection();
                redis::cmd(words[0]).arg(&words[1..]).exec(&mut node).unwrap();
            }
        };
        run("ACL SETUSER app on >old ~* &* +@all");
        assert_one_attempt_waits_for_the_function(&cluster.url(), || {
            run("ACL SETUSER app resetpass >new");
            run("CLIENT KILL USER app");
        });
    }

    #[cfg(feature = "postgres")]
    #[test]
    fn one_attempt_waits_for_a_slow_function_on_postgres() {
        let server = fencelock_testserver::TestPostgres::start();
        let mut admin = server.session("postgres");
        admin.run("CREATE ROLE app SUPERUSER LOGIN PASSWORD 'old'");
        server.set_hba(&["host all app 127.0.0.1/32 scram-sha-256"]);
        let url = format!("postgres://127.0.0.1:{}/postgres", server.port());
        assert_one_attempt_waits_for_the_function(&url, || {
            admin.run("ALTER ROLE app PASSWORD 'new'");
            admin.run(
                "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'",
            );
        });
    }
}

#[test]
fn a_function_that_hangs_costs_no_lease() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    let ((_keep_hanging, hang), (report, reports)) = (mpsc::channel::<()>(), mpsc::channel());
    let (hang, was_called) = (Mutex::new(hang), AtomicBool::new(false));
    let options = ClientOptions::new().credentials(move || {
        if was_called.swap(true, Ordering::SeqCst) {
            report.send(std::thread::current().name().map(str::to_owned)).unwrap();
            hang.lock().unwrap().recv()?;
        }
        Ok::<_, mpsc::RecvError>(Credentials::new("app", "secret"))
    });
    let client = Client::connect_with(&stage.url(), options).unwrap();
    let lease = client.lock("a").ttl(Duration::from_secs(300)).acquire().unwrap();
    let mut thread = None;
    eventually("a new connection calls the function", || {
        stage.query::<u64>("CLIENT KILL USER app");
        drop(lease.renew());
        thread = reports.try_recv().ok();
        thread.is_some()
    });
    assert_eq!(thread.flatten().as_deref(), Some("fencelock-login"));
    eventually("the last credentials serve", || lease.renew().is_ok());
    lease.release().unwrap();
}

#[test]
fn a_function_that_panics_fails_the_connect() {
    let stage = Stage::new();
    // `panic!` may print a backtrace, which can take longer than the function is given.
    let function = || -> Result<_, String> { std::panic::resume_unwind(Box::new("no token")) };
    let options = ClientOptions::new().credentials(function);
    let error = Client::connect_with(&stage.url(), options).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("the credentials function failed"), "{error}");
}

#[test]
fn the_url_needs_no_password_beside_a_function() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    let url = stage.url().replace("//", "//app@");
    assert_eq!(Client::connect(&url).unwrap_err().kind(), ErrorKind::InvalidArgument);
    let function = || Ok::<_, String>(Credentials::new("", "secret"));
    let client = Client::connect_with(&url, ClientOptions::new().credentials(function)).unwrap();
    client.lock("a").acquire().unwrap().release().unwrap();
    assert!(stage.query::<String>("CLIENT LIST").contains("user=app"));
}
