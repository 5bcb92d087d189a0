//! Passwords, TLS and sockets.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use fencelock::blocking::Client;
use fencelock::{Error, ErrorKind};
use fencelock_testserver::{Authority, TestPostgres};

use super::{Stage, connect};
use crate::common::patient;

const PASSWORD: &str = "canary:ü@/";
const ESCAPED: &str = "canary%3A%C3%BC%40%2F";

impl Stage {
    /// Returns the URL for `login`, which is `role` or `role:password`.
    pub(super) fn url_for(&self, login: &str) -> String {
        format!("postgres://{login}@127.0.0.1:{}/postgres", self.server.port())
    }

    /// Creates one role for each authentication method, named after the method.
    fn with_roles(server: TestPostgres) -> Self {
        let stage = Self { server };
        for (role, stored) in
            [("scram", "scram-sha-256"), ("md5", "md5"), ("clear", "md5"), ("cert", "md5")]
        {
            let sql = format!(
                "SET password_encryption = '{stored}'; CREATE ROLE {role} SUPERUSER LOGIN PASSWORD '{PASSWORD}'"
            );
            stage.session().run(&sql);
        }
        stage.server.set_hba(&[
            "host all scram 127.0.0.1/32 scram-sha-256",
            "host all md5 127.0.0.1/32 md5",
            "hostnossl all clear 127.0.0.1/32 password",
        ]);
        stage
    }

    /// Acquires a lock through `url`, and returns whether the connection is encrypted.
    fn lock_by(&self, url: &str) -> Result<bool, Error> {
        let client = connect(url)?;
        let _held = client.lock("a").acquire()?;
        Ok(self.session().truth(
            "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid)
             WHERE application_name = 'fencelock' ORDER BY backend_start DESC LIMIT 1",
        ))
    }

    fn refusal(&self, url: &str) -> (ErrorKind, String) {
        let refused = self.lock_by(url).unwrap_err();
        assert!(!format!("{refused:?}").contains("canary"), "{refused}");
        (refused.kind(), refused.to_string())
    }
}

#[test]
fn every_password_method_works_and_a_wrong_password_is_not_shown() {
    let stage = Stage::with_roles(TestPostgres::start());
    for role in ["scram", "md5", "clear"] {
        assert!(!stage.lock_by(&stage.url_for(&format!("{role}:{ESCAPED}"))).unwrap());
        let (kind, text) = stage.refusal(&stage.url_for(&format!("{role}:canary")));
        assert!(kind == ErrorKind::Denied && text.contains("password"), "{text}");
    }
    let (kind, text) = stage.refusal(&stage.url_for("cert"));
    assert!(kind == ErrorKind::Denied && text.contains("pg_hba.conf"), "{text}");
    let (kind, text) = stage.refusal(&stage.server.url_of("none"));
    assert!(kind == ErrorKind::InvalidArgument && text.contains("\"none\""), "{text}");
    let (kind, text) = stage.refusal(&format!("{}?sslmode=require", stage.server.url()));
    assert!(kind == ErrorKind::Unavailable && text.contains("does not speak TLS"), "{text}");
}

#[test]
fn several_hosts_that_refuse_a_functions_password_give_denied() {
    let stage = Stage::with_roles(TestPostgres::start());
    let url = stage.url_for("scram").replace('@', &format!("@127.0.0.1:{},", stage.server.port()));
    let function = || Ok::<_, String>(fencelock::Credentials::new("", "wrong"));
    let options = patient().credentials(function);
    let error = Client::connect_with(&url, options).unwrap_err();
    assert!(error.kind() == ErrorKind::Denied && error.is_retryable(), "{error}");
}

#[test]
fn a_password_is_read_from_a_private_file() {
    let stage = Stage::with_roles(TestPostgres::start());
    let path = stage.server.socket_dir().join("pgpass");
    let url = format!("{}?passfile={}", stage.url_for("scram"), path.display());
    assert!(stage.refusal(&url).1.contains("PGPASSWORD"));
    fs::write(&path, format!("127.0.0.1:*:postgres:scram:{}\n", PASSWORD.replace(':', "\\:")))
        .unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(stage.refusal(&url).1.contains("other users have access"));
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    stage.lock_by(&url).unwrap();
    fs::write(&path, format!("{PASSWORD}\n")).unwrap();
    stage.lock_by(&url.replace("passfile", "password_file")).unwrap();
}

#[test]
fn a_missing_passfile_is_named_and_a_last_line_may_end_in_a_lone_cr() {
    let stage = Stage::with_roles(TestPostgres::start());
    let path = stage.server.socket_dir().join("pgpass");
    let url = format!("{}?passfile={}", stage.url_for("scram"), path.display());
    let missing = stage.refusal(&url).1;
    fs::write(&path, format!("*:*:*:scram:{}\r", PASSWORD.replace(':', "\\:"))).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    stage.lock_by(&url).unwrap();
    assert!(missing.contains(&format!("{} does not exist", path.display())), "{missing}");
}

#[test]
fn a_socket_is_named_by_its_directory_and_options_reach_the_server() {
    let stage = Stage::new();
    let (directory, port) = (stage.server.socket_dir().display().to_string(), stage.server.port());
    stage
        .lock_by(&format!("postgresql://postgres@/postgres?host={directory}&port={port}"))
        .unwrap();
    let url = format!("postgres://postgres@{}:{port}/postgres", directory.replace('/', "%2F"));
    stage.lock_by(&format!("{url}?options=-c%20work_mem%3D5MB")).unwrap();
    let (kind, text) = stage.refusal(&format!("{url}?options=-c%20nothing%3D1"));
    assert!(kind == ErrorKind::InvalidArgument && text.contains("nothing"), "{text}");
}

#[test]
fn each_sslmode_checks_what_it_checks_in_libpq() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let stage = Stage { server: TestPostgres::start_tls(&ours.issue(&["db.example"])) };
    let by = |query: String| stage.lock_by(&format!("{}?{query}", stage.server.url()));
    let (ours, theirs) = (ours.ca().display().to_string(), theirs.ca().display().to_string());
    assert!(!by("sslmode=disable".to_owned()).unwrap());
    for encrypted in [
        String::new(),
        "sslmode=require".to_owned(),
        format!("sslmode=verify-ca&sslrootcert={ours}"),
        format!("sslmode=verify-full&sslrootcert={ours}&tls_server_name=db.example"),
    ] {
        assert!(by(encrypted.clone()).unwrap(), "{encrypted}");
    }
    for (query, why) in [
        (format!("sslmode=verify-full&sslrootcert={ours}"), "not valid for the name"),
        (format!("tls_ca={ours}"), "not valid for the name"),
        (format!("sslmode=verify-ca&sslrootcert={theirs}"), "was rejected"),
        (format!("sslmode=require&sslrootcert={theirs}"), "was rejected"),
        ("sslrootcert=system".to_owned(), "was rejected"),
        (format!("sslrootcert={ours}.missing"), "sslrootcert"),
    ] {
        let refused = by(query.clone()).unwrap_err();
        assert!(refused.to_string().contains(why), "{query}: {refused}");
    }
}

#[test]
fn logins_by_tls_are_bound_to_the_certificate_or_use_one() {
    let authority = Authority::new();
    let server =
        TestPostgres::start_tls_with(&authority.issue(&["127.0.0.1"]), Some(&authority), &[]);
    let stage = Stage::with_roles(server);
    let url = |role: &str, query: &str| {
        format!("{}?{query}", stage.url_for(&format!("{role}:{ESCAPED}")))
    };
    for query in ["channel_binding=require", "channel_binding=disable", ""] {
        assert!(stage.lock_by(&url("scram", query)).unwrap(), "{query}");
    }
    for role in ["md5", "postgres"] {
        assert!(stage.refusal(&url(role, "channel_binding=require")).1.contains("can't be bound"));
    }
    // This role may log in only without TLS.
    assert!(!stage.lock_by(&url("clear", "sslmode=prefer")).unwrap());
    assert_eq!(stage.refusal(&url("clear", "sslmode=require")).0, ErrorKind::Denied);
    stage.server.set_hba(&["hostssl all cert 127.0.0.1/32 cert"]);
    let own = authority.issue_to_role("cert");
    let shown = format!("sslcert={}&sslkey={}", own.cert.display(), own.key.display());
    assert!(stage.lock_by(&url("cert", &shown)).unwrap());
    let (kind, text) = stage.refusal(&url("cert", ""));
    assert!(kind == ErrorKind::Denied && text.contains("certificate"), "{text}");
}
