//! `rediss://`: what is trusted, what is refused, and that locks work as without it.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::net::TcpListener;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, Error, ErrorKind, Pem, TlsVersion};
use fencelock_testserver::{Authority, Issued, TestEnsemble, TestServer};

use crate::common::{self, FAILING_WAIT, HANG_LIMIT, LONG_TTL, eventually, patient};

const LOCAL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

struct Stage {
    authority: Authority,
    server: TestServer,
}

impl Stage {
    fn new() -> Self {
        Self::with_certificate(|authority| authority.issue(&LOCAL_NAMES), false)
    }

    fn with_certificate(issue: impl FnOnce(&Authority) -> Issued, clients: bool) -> Self {
        let authority = Authority::new();
        let server = TestServer::start_tls(&authority, &issue(&authority), clients);
        Self { authority, server }
    }

    fn trusting(&self) -> ClientOptions {
        ClientOptions::new().tls_ca(Pem::file(self.authority.ca()))
    }

    fn with(&self, options: ClientOptions) -> fencelock::Result<Client> {
        Client::connect_with(&self.server.tls_url(), options)
    }

    fn refused(&self, options: ClientOptions) -> Error {
        self.with(options).unwrap_err()
    }
}

fn with_client_certificate(options: ClientOptions, issued: &Issued) -> ClientOptions {
    options.tls_cert(Pem::file(&issued.cert)).tls_key(Pem::file(&issued.key))
}

/// Acquires, waits for, renews and releases a lock.
fn assert_locks_work(client: &Client) {
    let lock = client.lock("a").ttl(LONG_TTL);
    let lease = lock.acquire().unwrap();
    assert!(lock.try_acquire().unwrap().is_none());
    let waiting = std::thread::spawn(move || lock.acquire().unwrap());
    eventually("a waiter is queued", || client.inspect("a").unwrap().waiters == 1);
    lease.renew().unwrap();
    lease.release().unwrap();
    let next = waiting.join().unwrap();
    assert!(next.is_held());
    next.release().unwrap();
}

#[track_caller]
fn assert_error(error: &Error, kind: ErrorKind, words: &[&str]) {
    assert_eq!(error.kind(), kind, "{error}");
    for word in words {
        assert!(error.to_string().contains(word), "{word:?} is missing: {error}");
    }
    assert!(!error.is_ambiguous(), "{error}");
}

#[test]
fn locks_work_with_a_given_ca() {
    let stage = Stage::new();
    let client = stage.with(stage.trusting()).unwrap();
    assert_locks_work(&client);
    assert!(client.server().starts_with("rediss://127.0.0.1:"));
    let text = Pem::text(std::fs::read(stage.authority.ca()).unwrap());
    assert_locks_work(&stage.with(ClientOptions::new().tls_ca(text)).unwrap());
    let in_url = format!("{}?tls_ca={}", stage.server.tls_url(), stage.authority.ca().display());
    assert_locks_work(&Client::connect(&in_url).unwrap());
    let resp2 = format!("{in_url}&protocol=2&tls_min_version=1.3");
    assert_locks_work(&Client::connect(&resp2).unwrap());
}

#[test]
fn locks_work_where_a_sentinel_leads_to_the_server() {
    let authority = Authority::new();
    let issued = authority.issue(&LOCAL_NAMES);
    let server = TestServer::start_tls(&authority, &issued, false);
    let sentinel = TestServer::start_tls_sentinel(&authority, &issued);
    let url = server.tls_url();
    let port = url.rsplit_once(':').unwrap().1.trim_end_matches("/0");
    let mut monitor = redis::cmd("SENTINEL");
    monitor.arg("MONITOR").arg("locks").arg("127.0.0.1").arg(port).arg(1);
    monitor.exec(&mut sentinel.connection()).unwrap();
    let trusting = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    assert_locks_work(&Client::connect_with(&sentinel.tls_url(), trusting.clone()).unwrap());
    // This port of the Sentinel has no TLS, but the primary's certificate is still verified.
    let url = sentinel.url().replace("redis://", "rediss://") + "?master=locks";
    assert_locks_work(&Client::connect_with(&url, trusting).unwrap());
    let strange = Authority::new();
    let another = ClientOptions::new().tls_ca(Pem::file(strange.ca()));
    assert_error(
        &Client::connect_with(&url, another).unwrap_err(),
        ErrorKind::Unavailable,
        &["certificate"],
    );
    let secret = format!("{url}&sentinel_password=secret");
    let options = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    assert_error(
        &Client::connect_with(&secret, options).unwrap_err(),
        ErrorKind::Denied,
        &["does not speak TLS"],
    );
}

#[test]
fn locks_work_on_a_cluster() {
    let authority = Authority::new();
    let issued = authority.issue(&LOCAL_NAMES);
    let sharded = ["--cluster-enabled", "yes", "--tls-cluster", "yes"];
    let server = TestServer::start_tls_with(&authority, &issued, false, "TLSv1.3", &sharded);
    let mut add = redis::cmd("CLUSTER");
    add.arg("ADDSLOTSRANGE").arg(0).arg(16_383).exec(&mut server.connection()).unwrap();
    let trusting = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    assert_locks_work(&Client::connect_with(&server.tls_url(), trusting).unwrap());
}

#[test]
fn locks_work_on_zookeeper() {
    let authority = Authority::new();
    let ensemble = TestEnsemble::start_tls(500, &authority.issue(&LOCAL_NAMES));
    let trusting = patient().tls_ca(Pem::file(authority.ca()));
    assert_locks_work(&Client::connect_with(&ensemble.tls_url(), trusting.clone()).unwrap());
    let with_login = ensemble.tls_url().replace("://", "://app:secret@");
    assert_locks_work(
        &Client::connect_with(&format!("{with_login}?acl=open"), trusting.clone()).unwrap(),
    );
    let strange = Authority::new();
    let trusts_another = patient().tls_ca(Pem::file(strange.ca()));
    let error = Client::connect_with(&ensemble.tls_url(), trusts_another).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, &["no trusted CA", "tls_ca"]);
    let plain = ensemble.url().replace("zookeeper:", "zookeeper+tls:");
    let soon = trusting.connect_timeout(FAILING_WAIT);
    let error = Client::connect_with(&plain, soon).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, &["secureClientPort"]);
}

#[test]
fn a_zookeeper_that_is_slow_to_answer_at_first_is_waited_for() {
    let authority = Authority::new();
    let ensemble = TestEnsemble::start_tls(500, &authority.issue(&LOCAL_NAMES));
    let trusting = ClientOptions::new().tls_ca(Pem::file(authority.ca()));
    // On a busy machine, Java's real handshake can use up the default.
    let trusting = trusting.connect_timeout(HANG_LIMIT);
    ensemble.pause(0);
    std::thread::scope(|threads| {
        let connecting =
            threads.spawn(|| Client::connect_with(&ensemble.tls_url(), trusting).map(drop));
        // Java may take this long for its first handshake. One connection attempt gets a quarter of it.
        std::thread::sleep(Duration::from_secs(1));
        ensemble.resume(0);
        connecting.join().unwrap().unwrap();
    });
}

#[test]
fn an_async_caller_has_a_connection_of_its_own() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let url = stage.server.tls_url();
        let client = fencelock::Client::connect_with(&url, stage.trusting()).await.unwrap();
        client.lock("a").acquire().await.unwrap().release().await.unwrap();
    });
}

#[test]
fn a_server_that_cannot_be_trusted_is_refused() {
    let stage = Stage::new();
    let strange = Authority::new();
    let trusts_another = ClientOptions::new().tls_ca(Pem::file(strange.ca()));
    assert_error(
        &stage.refused(trusts_another),
        ErrorKind::Unavailable,
        &["no trusted CA", "tls_ca"],
    );
    assert_error(
        &stage.refused(ClientOptions::new()),
        ErrorKind::Unavailable,
        &["no trusted CA", "tls_ca"],
    );
    let renamed = stage.trusting().tls_server_name("redis.example");
    assert_error(
        &stage.refused(renamed),
        ErrorKind::Unavailable,
        &["redis.example", "tls_server_name"],
    );
    let expired = Stage::with_certificate(|authority| authority.issue_expired(&LOCAL_NAMES), false);
    assert_error(
        &expired.refused(expired.trusting()),
        ErrorKind::Unavailable,
        &["expired", "clock"],
    );
}

#[test]
fn under_a_given_ca_the_common_name_counts_without_alternative_dns_names() {
    let connect = |authority: &Authority, common_name, alternatives, host| {
        let issued = authority.issue_with_common_name(common_name, alternatives);
        let server = TestServer::start_tls(authority, &issued, false);
        let options = ClientOptions::new().tls_ca(Pem::file(authority.ca())).tls_server_name(host);
        Client::connect_with(&server.tls_url(), options).map(drop)
    };
    let (free, limited) = (Authority::new(), Authority::limited_to("shop.example"));
    connect(&free, "cache.example", &[], "cache.example").unwrap();
    connect(&free, "*.shop.example", &["127.0.0.1"], "cache.shop.example").unwrap();
    connect(&free, "127.0.0.1", &[], "127.0.0.1").unwrap();
    connect(&limited, "cache.shop.example", &[], "cache.shop.example").unwrap();
    for refused in [
        connect(&free, "other.example", &[], "cache.example"),
        connect(&free, "cache.example", &["other.example"], "cache.example"),
        connect(&free, "127.0.0.1", &["other.example"], "127.0.0.1"),
        connect(&limited, "cache.example", &[], "cache.example"),
    ] {
        assert_error(&refused.unwrap_err(), ErrorKind::Unavailable, &["not valid for the name"]);
    }
}

#[test]
fn without_the_check_of_the_name_the_ca_and_the_time_are_still_checked() {
    let stage = Stage::with_certificate(|authority| authority.issue(&["redis.example"]), false);
    let expired = Stage::with_certificate(|authority| authority.issue_expired(&LOCAL_NAMES), false);
    for parameter in ["tls_check_hostname=false", "ssl_check_hostname=False", "verifyPeer=CA"] {
        let connect = |stage: &Stage, options| {
            Client::connect_with(&format!("{}?{parameter}", stage.server.tls_url()), options)
        };
        assert_locks_work(&connect(&stage, stage.trusting()).unwrap());
        for strange in [expired.trusting(), ClientOptions::new()] {
            let error = connect(&stage, strange).unwrap_err();
            assert_error(&error, ErrorKind::Unavailable, &["no trusted CA"]);
        }
        let error = connect(&expired, expired.trusting()).unwrap_err();
        assert_error(&error, ErrorKind::Unavailable, &["expired"]);
    }
}

#[test]
fn tls_server_name_sets_the_expected_name() {
    let stage = Stage::with_certificate(|authority| authority.issue(&["redis.example"]), false);
    assert_error(&stage.refused(stage.trusting()), ErrorKind::Unavailable, &["127.0.0.1"]);
    assert_locks_work(&stage.with(stage.trusting().tls_server_name("redis.example")).unwrap());
}

#[test]
fn only_the_danger_option_accepts_an_invalid_certificate() {
    let stage = Stage::with_certificate(|authority| authority.issue_expired(&["elsewhere"]), false);
    assert_locks_work(&stage.with(ClientOptions::new().danger_accept_invalid_certs(true)).unwrap());
    let url = format!("{}?danger_accept_invalid_certs=true", stage.server.tls_url());
    assert_locks_work(&Client::connect(&url).unwrap());
    let off = ClientOptions::new().danger_accept_invalid_certs(false);
    assert_error(&stage.refused(off), ErrorKind::Unavailable, &["certificate"]);
}

#[test]
fn a_server_can_require_a_client_certificate() {
    let stage = Stage::with_certificate(|authority| authority.issue(&LOCAL_NAMES), true);
    let own = stage.authority.issue(&["client"]);
    assert_locks_work(&stage.with(with_client_certificate(stage.trusting(), &own)).unwrap());
    for version in [TlsVersion::V1_2, TlsVersion::V1_3] {
        let nobody = stage.trusting().tls_min_version(version);
        assert_error(
            &stage.refused(nobody.clone()),
            ErrorKind::Denied,
            &["certificate", "tls_cert"],
        );
        // With a lazy client, the calling thread may open the first connection.
        let lazy = Client::lazy(&stage.server.tls_url(), nobody).unwrap();
        assert_error(&lazy.lock("a").try_acquire().unwrap_err(), ErrorKind::Denied, &["tls_cert"]);
    }
    let strange = Authority::new();
    let stranger = with_client_certificate(stage.trusting(), &strange.issue(&["client"]));
    assert_error(
        &stage.refused(stranger),
        ErrorKind::Denied,
        &["rejected the client's TLS certificate"],
    );
}

#[test]
fn tls_1_2_works_unless_the_minimum_version_excludes_it() {
    let authority = Authority::new();
    let issued = authority.issue(&LOCAL_NAMES);
    let server = TestServer::start_tls_with(&authority, &issued, false, "TLSv1.2", &[]);
    let stage = Stage { authority, server };
    assert_locks_work(&stage.with(stage.trusting()).unwrap());
    let newer = stage.trusting().tls_min_version(TlsVersion::V1_3);
    assert_error(&stage.refused(newer), ErrorKind::Unavailable, &["version", "tls_min_version"]);
}

#[test]
fn errors_explain_a_mismatch_of_scheme_and_port() {
    let stage = Stage::new();
    let plain = stage.server.url().replace("redis:", "rediss:");
    let soon = stage.trusting().connect_timeout(Duration::from_millis(500));
    let error = Client::connect_with(&plain, soon).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, &["TLS port"]);
    let error = Client::connect(&stage.server.tls_url().replace("rediss:", "redis:")).unwrap_err();
    assert_error(&error, ErrorKind::Unavailable, &["rediss://"]);
}

#[test]
fn invalid_options_are_refused_before_anything_is_sent() {
    let authority = Authority::new();
    let (issued, other) = (authority.issue(&["a"]), authority.issue(&["b"]));
    let (cert, key) = (Pem::file(&issued.cert), Pem::file(&issued.key));
    let secret = std::fs::read_to_string(&issued.key).unwrap();
    let body = secret.lines().nth(1).unwrap();
    let cut = Pem::text(secret.replace("-----END", "-----ENDE"));
    let new = ClientOptions::new;
    let ca = Pem::file(authority.ca());
    let wrong = [
        (new().tls_ca(Pem::file("/nowhere/ca.pem")), "/nowhere/ca.pem"),
        (new().tls_ca(Pem::text("no PEM")), "tls_ca"),
        (new().tls_ca(key.clone()), "tls_ca"),
        (new().tls_cert(cert.clone()), "tls_key"),
        (new().tls_key(key.clone()), "tls_cert"),
        (new().tls_cert(cert.clone()).tls_key(cut), "tls_key"),
        (new().tls_cert(cert.clone()).tls_key(Pem::file(&other.key)), "tls_key"),
        (new().tls_server_name("not a name"), "tls_server_name"),
        (new().tls_ca(ca.clone()).danger_accept_invalid_certs(true), "danger"),
    ];
    for (options, word) in wrong {
        assert!(!format!("{options:?}").contains(body));
        let error = Client::lazy("rediss://127.0.0.1:1", options).unwrap_err();
        assert_error(&error, ErrorKind::InvalidArgument, &[word]);
        assert!(!format!("{error} {error:?}").contains(body));
    }
    for url in ["redis://127.0.0.1:1", "redis+unix:///nowhere"] {
        let error = Client::lazy(url, new().tls_ca(ca.clone())).unwrap_err();
        assert_error(&error, ErrorKind::InvalidArgument, &["rediss://"]);
    }
    let twice = format!("rediss://127.0.0.1:1?tls_ca={}", issued.cert.display());
    let error = Client::lazy(&twice, new().tls_ca(ca)).unwrap_err();
    assert_error(&error, ErrorKind::InvalidArgument, &["tls_ca"]);
}

#[test]
fn a_handshake_with_a_silent_server_times_out() {
    // On a busy machine, the time can be up before the handshake begins. Such a try doesn't count.
    eventually("a handshake begins", || {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("rediss://{}", silent.local_addr().unwrap());
        let options = ClientOptions::new()
            .danger_accept_invalid_certs(true)
            .connect_timeout(Duration::from_millis(200));
        let error = Client::connect_with(&url, options).unwrap_err();
        assert_error(&error, ErrorKind::Unavailable, &["in time"]);
        silent.set_nonblocking(true).unwrap();
        let has_begun =
            silent.accept().is_ok_and(|(socket, _)| socket.peek(&mut [0]).is_ok_and(|n| n > 0));
        if has_begun {
            assert_error(&error, ErrorKind::Unavailable, &["TLS port"]);
        }
        has_begun
    });
}

#[test]
fn holders_and_waiters_survive_killed_connections() {
    let stage = Stage::new();
    let client = stage.with(stage.trusting()).unwrap();
    common::assert_survives_killed_connections(&client, &stage.server);
}

#[test]
fn an_interrupted_wait_leaves_nothing_behind() {
    let stage = Stage::new();
    let client = stage.with(stage.trusting()).unwrap();
    common::assert_interrupted_acquire_is_cancelled(&client, &stage.server);
}
