//! Credentials and client certificates that rotate while a client holds a lease.

use std::fs;
use std::path::PathBuf;

use fencelock::ErrorKind;
use fencelock_conformance::backend::Backend;
use fencelock_conformance::lease::Lease;
use fencelock_conformance::line::Fields;
use fencelock_conformance::runner::Scenario;
use fencelock_conformance::stage::{Stage, eventually};
use fencelock_testserver::{Authority, Issued, TestPostgres, TestServer, create_dir};

use crate::bad_input::assert_error;

pub(crate) const ALL: &[Scenario] = &[
    Scenario::solo("a_lease_survives_new_credentials", survives_on_redis).on(Backend::Redis),
    Scenario::solo("a_lease_survives_a_new_role", survives_on_postgres).on(Backend::Postgres),
    Scenario::solo("a_new_client_certificate_is_read", a_new_client_certificate_is_read)
        .needs_tools()
        .on(Backend::Redis),
    Scenario::solo("credentials_are_unsupported_on_a_file", unsupported).on(Backend::File),
    Scenario::solo("credentials_are_unsupported_on_zookeeper", unsupported).on(Backend::ZooKeeper),
];

const PASSWORDS: [&str; 3] = ["canary-one-3e1a", "canary-two-77c0", "canary-three-b5d2"];

/// A folder with the files that a client reads its secrets from.
struct Secrets(PathBuf);

impl Secrets {
    fn new(stage: &Stage) -> Self {
        for password in PASSWORDS {
            stage.add_secret(password);
        }
        Self(create_dir())
    }

    fn options(&self, url: &str) -> Fields {
        Fields::default().with("url", url).with("credentials", self.0.join("login").display())
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.join("draft"), content).unwrap();
        fs::rename(self.0.join("draft"), self.0.join(name)).unwrap();
    }

    fn publish(&self, number: usize) {
        self.write("login", format!("app{number}\n{}\n", PASSWORDS[number]));
    }
}

impl Drop for Secrets {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// Rotates twice. `replace_user` creates the user with this number, and disables the one before.
/// `end_sessions` disconnects the user with this number, if disabling it does not.
fn rotate(
    stage: &Stage,
    url: &str,
    mut replace_user: impl FnMut(usize),
    mut end_sessions: impl FnMut(usize),
) {
    let (secrets, driver) = (Secrets::new(stage), stage.driver(0));
    replace_user(0);
    let error = stage.connect(driver.clone(), &secrets.options(url)).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable);
    assert!(error.message().contains("credentials function"), "{error:?}");

    secrets.publish(0);
    let party = stage.connect(driver, &secrets.options(url)).unwrap();
    let lease = party.acquire("x").lease();
    let waiting = party.acquire("x").start();
    eventually("the waiter is queued", || {
        (party.inspect("x").number("waiters") == Ok(1)).then_some(())
    });
    let await_renewal = |lease: &Lease| eventually("a renewal succeeds", || lease.renew().ok());

    secrets.publish(1);
    replace_user(1);
    end_sessions(0);
    await_renewal(&lease);

    // The server refuses the old login before the function knows the new one.
    replace_user(2);
    let refusal = || {
        // A login that began before its user was disabled can still become a session.
        (0..2).for_each(&mut end_sessions);
        lease.renew().err().filter(|error| error.kind == ErrorKind::Denied.name())
    };
    assert_eq!(eventually("the login is refused", refusal).fields.get("retryable"), Some("1"));
    secrets.publish(2);
    await_renewal(&lease);

    assert!(lease.is_held() && !waiting.is_finished());
    lease.release().unwrap();
    waiting.lease().release().unwrap();
}

fn survives_on_redis(stage: &Stage) {
    let server = TestServer::start();
    let mut admin = server.connection();
    let replace_user = |number: usize| {
        let (user, password) = (format!("app{number}"), format!(">{}", PASSWORDS[number]));
        let mut run = |words: &[&str]| redis::cmd("ACL").arg(words).exec(&mut admin).unwrap();
        run(&["SETUSER", &user, "on", &password, "~*", "&*", "+@all"]);
        // Deleting a user closes its connections. The default user stays for this one.
        match number.checked_sub(1) {
            Some(old) => run(&["DELUSER", &format!("app{old}")]),
            None => run(&["SETUSER", "default", "off"]),
        }
    };
    rotate(stage, &server.url(), replace_user, |_| {});
}

fn survives_on_postgres(stage: &Stage) {
    let server = TestPostgres::start();
    let mut admin = server.session("postgres");
    admin.run("CREATE ROLE apps");
    admin.run("CREATE DATABASE shop OWNER apps");
    server.set_hba(&["host shop +apps 127.0.0.1/32 scram-sha-256"]);
    let url = format!("postgres://127.0.0.1:{}/shop", server.port());
    let replace_user = |number: usize| {
        admin.run(&format!(
            "CREATE ROLE app{number} LOGIN PASSWORD '{}' IN ROLE apps",
            PASSWORDS[number]
        ));
        if let Some(old) = number.checked_sub(1) {
            admin.run(&format!("ALTER ROLE app{old} VALID UNTIL '2000-01-01'"));
        }
    };
    let mut second_admin = server.session("postgres");
    rotate(stage, &url, replace_user, |number| {
        second_admin.run(&format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app{number}'"
        ));
    });
}

fn a_new_client_certificate_is_read(stage: &Stage) {
    let (authority, former, secrets) = (Authority::new(), Authority::new(), Secrets::new(stage));
    let server =
        TestServer::start_tls(&authority, &authority.issue(&["127.0.0.1", "localhost"]), true);
    let install = |issued: Issued| {
        secrets.write("cert", fs::read(issued.cert).unwrap());
        secrets.write("key", fs::read(issued.key).unwrap());
    };
    install(former.issue_to_role("app"));
    let (ca, folder) = (authority.ca(), secrets.0.display());
    let files = format!("tls_ca={}&tls_cert={folder}/cert&tls_key={folder}/key", ca.display());
    let options = Fields::default().with("url", format!("{}?{files}", server.tls_url()));
    let party = stage.connect(stage.driver(0), &options.with("lazy", 1)).unwrap();
    party.acquire("x").attempt_error();

    install(authority.issue_to_role("app"));
    let acquire = || party.acquire("x").timeout(1000).start().outcome().ok();
    eventually("the new certificate is accepted", acquire).release().unwrap();
}

fn unsupported(stage: &Stage) {
    let options = Secrets::new(stage).options(stage.url());
    assert_error(&stage.connect(stage.driver(0), &options).unwrap_err(), ErrorKind::Unsupported);
}
