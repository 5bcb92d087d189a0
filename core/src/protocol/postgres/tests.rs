//! Logins as a WebAssembly host would drive them: without sockets, files or a clock.

use std::io;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use sha2::{Digest, Sha256};

use super::wire::TLS_REQUEST;
use super::*;
use crate::base::ids::ServerId;
use crate::base::platform::{FileInfo, Platform};
use crate::base::sync::Mutex;
use crate::base::tls::policy::HostTls;
use crate::base::token::Token;
use crate::base::url::{self, Url};
use crate::protocol::{Address, Claim, ConnectionId, Event, Handshake, Input};

const NOW: Moment = Moment::from_nanos(1);
const CA: &str = include_str!("../../native/net/tls/fixtures/ca.pem");

/// Runs a future as a task. Returns its output, and how many timeouts it waited for.
pub(super) fn run<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> (T, u32) {
    struct Once(Mutex<Option<Boxed<'static, Result<Response>>>>);
    impl std::fmt::Debug for Once {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Once")
        }
    }
    impl Service for Once {
        fn capabilities(&self) -> Capabilities {
            CAPABILITIES
        }
        fn call(self: Arc<Self>, _: Request, _: Moment) -> Boxed<'static, Result<Response>> {
            self.0.lock().take().unwrap()
        }
        fn close(self: Arc<Self>) -> Boxed<'static, ()> {
            Box::pin(async {})
        }
    }
    let (send, output) = mpsc::channel();
    let mut tasks = Tasks::new(Arc::new(Once(Mutex::new(Some(Box::pin(async move {
        send.send(future.await).unwrap();
        Ok(Response::Done)
    }))))));
    tasks.submit(1, Request::Connect, Moment::NEVER, NOW);
    let mut timeouts = 0;
    while tasks.poll_event(NOW).is_none() {
        let at = tasks.poll_timeout();
        assert_ne!(at, Moment::NEVER, "the task waits for ever");
        tasks.handle(Input::Timeout, at);
        timeouts += 1;
    }
    (output.try_recv().expect("the task panicked"), timeouts)
}

fn file(path: &Path) -> Option<&'static str> {
    // On Windows, `Path::join` uses a backslash.
    match &*path.to_str()?.replace('\\', "/") {
        "/home/.pgpass" => Some("db:5432:shop:app:from the passfile"),
        "/home/.pg_service.conf" => Some("[shop]\nhost=db\ndbname=shop"),
        "/secret" => Some("from the file\n"),
        "/ca.pem" => Some(CA),
        "/ca.der" | "/list.crl" | "/strict/.postgresql/root.crl" => Some("0"),
        _ => None,
    }
}

/// A host with the files of [`file`], none of which is on the disk.
const HOST: Platform = Platform {
    random: || Ok(0),
    read: |path, _| file(path).map(Vec::from).ok_or_else(|| "no such file".to_owned()),
    metadata: |path| {
        let size = file(path).ok_or(io::ErrorKind::NotFound)?.len() as u64;
        Ok(FileInfo { is_file: true, size, is_open_to_others: false })
    },
    variable: |name| (name == "PGAPPNAME").then(|| "from the variable".into()),
    home: || Some("/home".into()),
    user: || Some("app".to_owned()),
    host_name: || None,
    process_id: || None,
    is_windows: false,
};

fn database(url: &str, platform: Platform) -> Database {
    let Url::Postgres(url) = url::parse(url).unwrap() else { panic!("{url}") };
    Database::new(*url, &ClientOptions::new(), platform).unwrap()
}

/// A client that has submitted `Connect`, and its first connection.
struct Login {
    protocol: Box<dyn Protocol>,
    id: ConnectionId,
    to: Address,
}

impl Login {
    fn open(url: &str) -> Self {
        let mut protocol = protocol(Arc::new(database(url, HOST)), &ClientOptions::new());
        protocol.submit(1, Request::Connect, Moment::NEVER, NOW);
        let Some(Event::Connect(id, dial)) = protocol.poll_event(NOW) else { panic!("no dial") };
        assert!(!dial.tls);
        protocol.handle(Input::Connected { connection: id, endpoints: None }, NOW);
        Self { protocol, id, to: dial.to }
    }

    /// As `open`, and continues until the client requests the TLS handshake.
    fn at_handshake(url: &str) -> Self {
        let mut login = Self::open(url);
        assert_eq!(login.written(), lossy(&TLS_REQUEST));
        login.receive(b"S");
        let event = login.protocol.poll_event(NOW);
        assert!(matches!(&event, Some(Event::StartTls(_, host)) if host == "db"), "{event:?}");
        login
    }

    /// As `open`, and continues through the handshake until the client has sent its startup
    /// message.
    fn over_tls(url: &str, handshake: Handshake) -> Self {
        let mut login = Self::at_handshake(url);
        login.protocol.handle(Input::TlsStarted(login.id, handshake), NOW);
        assert!(login.written().contains("user\0app\0"));
        login
    }

    fn receive(&mut self, bytes: &[u8]) {
        self.protocol.handle(Input::Received(self.id, bytes), NOW);
    }

    fn receive_step(&mut self, step: u32, data: &[u8]) {
        let length = u32::try_from(8 + data.len()).unwrap();
        self.receive(&[b"R", &length.to_be_bytes()[..], &step.to_be_bytes(), data].concat());
    }

    fn written(&mut self) -> String {
        let mut bytes = Vec::new();
        self.protocol.poll_transmit(&mut bytes);
        lossy(&bytes)
    }

    /// Returns the login's error, and asserts that nothing more was sent to the server.
    fn error(mut self) -> String {
        assert_eq!(self.written(), "");
        match self.protocol.poll_event(NOW) {
            Some(Event::Response { response: Err(error), .. }) => error.to_string(),
            other => panic!("{other:?}"),
        }
    }
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

const BOTH_MECHANISMS: &[u8] = b"SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0";

#[test]
fn variables_and_files_come_from_the_host() {
    for (more, password) in [("", "from the passfile"), ("&password_file=/secret", "from the file")]
    {
        let mut login = Login::open(&format!("postgres://?service=shop&sslmode=disable{more}"));
        assert_eq!(login.to, Address::Host(("db".to_owned(), 5432)));
        let startup = login.written();
        assert!(startup.contains("user\0app\0database\0shop\0"), "{startup:?}");
        assert!(startup.contains("application_name\0from the variable\0"), "{startup:?}");
        login.receive_step(3, b"");
        assert!(login.written().ends_with(&format!("{password}\0")));
    }
}

#[test]
fn the_certificate_is_checked_for_the_name_and_not_for_hostaddr() {
    let login = Login::at_handshake("postgres://db/shop?hostaddr=127.0.0.1");
    assert_eq!(login.to, Address::Host(("127.0.0.1".to_owned(), 5432)));
}

#[test]
fn plain_bytes_never_pass_for_encrypted() {
    const URL: &str = "postgres://db/shop?sslmode=require";
    let mut with_the_offer = Login::open(URL);
    with_the_offer.written();
    with_the_offer.receive(b"SR\0\0\0\x08\0\0\0\0");
    assert!(with_the_offer.error().contains("plain text"));

    let mut later = Login::at_handshake(URL);
    later.receive_step(0, b"");
    later.protocol.handle(Input::TlsStarted(later.id, Handshake::default()), NOW);
    assert!(later.error().contains("plain text"));
}

#[test]
fn a_login_is_bound_to_the_certificate_that_the_host_shows() {
    let text: String = CA.lines().filter(|line| !line.starts_with('-')).collect();
    let certificate = BASE64.decode(text).unwrap();
    let binding = [&b"p=tls-server-end-point,,"[..], &Sha256::digest(&certificate)].concat();
    let handshake = Handshake { certificate: Some(certificate), ..Handshake::default() };
    let mut login = Login::over_tls("postgres://db/shop?channel_binding=require", handshake);
    login.receive_step(10, BOTH_MECHANISMS);
    let nonce = "A".repeat(22);
    assert!(login.written().ends_with(&format!("p=tls-server-end-point,,n=,r={nonce}")));
    login.receive_step(11, format!("r={nonce}x,s=AAAA,i=1").as_bytes());
    assert!(login.written().contains(&format!("c={},", BASE64.encode(binding))));
}

#[test]
fn a_host_that_shows_no_certificate_logs_in_unbound_unless_binding_is_required() {
    let mut login = Login::over_tls("postgres://db/shop", Handshake::default());
    login.receive_step(10, BOTH_MECHANISMS);
    assert!(login.written().contains("n,,n=,r="));

    let url = "postgres://db/shop?channel_binding=require";
    let mut login = Login::over_tls(url, Handshake::default());
    login.receive_step(10, BOTH_MECHANISMS);
    assert!(login.error().contains("can't check channel_binding=require"));
}

#[test]
fn settings_that_depend_on_what_the_host_does_not_report_are_refused() {
    let mut login = Login::over_tls("postgres://db/shop?sslcertmode=require", Handshake::default());
    login.receive_step(0, b"");
    assert!(login.error().contains("can't check sslcertmode=require"));

    let mut login = Login::open("postgres://db/shop?sslmode=require&sslnegotiation=direct");
    assert!(matches!(login.protocol.poll_event(NOW), Some(Event::StartTls(..))));
    login.protocol.handle(Input::TlsStarted(login.id, Handshake::default()), NOW);
    assert!(login.error().contains("sslnegotiation=direct"));

    let mut login = Login::open("postgres://%2Frun/shop?requirepeer=postgres");
    assert!(matches!(login.protocol.poll_event(NOW), Some(Event::IdentifyPeer(_))));
    login.protocol.handle(Input::PeerUser(login.id, None), NOW);
    assert!(login.error().contains("requirepeer"));
}

#[test]
fn a_holder_opens_the_spare_link_at_once_only_if_the_main_one_is_behind() {
    for (waited_ms, is_behind) in [(299, false), (300, true)] {
        let Login { mut protocol, .. } = Login::open("postgres://db/shop?sslmode=disable");
        let now = NOW + Duration::from_millis(waited_ms);
        protocol.submit(2, Request::InspectOwn { name: "a".into() }, Moment::NEVER, now);
        protocol.handle(Input::Timeout, now);
        let event = protocol.poll_event(now);
        assert_eq!(
            matches!(event, Some(Event::Connect(..))),
            is_behind,
            "{waited_ms} ms: {event:?}"
        );
    }
}

#[test]
fn a_refused_spare_link_fails_no_call_that_waits_for_the_main_one() {
    let renewal = Claim::new("a".into(), Token::from_bits(1), 10_000, "".into());
    let requests = [
        Request::InspectOwn { name: "a".into() },
        Request::Extend { claims: vec![renewal.into()] },
    ];
    for request in requests {
        let Login { mut protocol, .. } = Login::open("postgres://db/shop?sslmode=disable");
        let now = NOW + Duration::from_millis(300);
        protocol.submit(2, request, Moment::NEVER, now);
        protocol.handle(Input::Timeout, now);
        let Some(Event::Connect(spare, _)) = protocol.poll_event(now) else { panic!("no dial") };
        assert!(protocol.allows_spare(ServerId::ONLY));
        let refusal = crate::protocol::Failure::Broken("it hung up".to_owned());
        protocol.handle(Input::Broken(spare, refusal), now);
        let mut events = std::iter::from_fn(|| protocol.poll_event(now));
        let response = events.find(|event| matches!(event, Event::Response { .. }));
        assert!(response.is_none(), "{response:?}");
        assert!(!protocol.allows_spare(ServerId::ONLY));
    }
}

fn host_tls(query: &str) -> Result<Option<HostTls>> {
    database(&format!("postgres://db/shop?{query}"), HOST).host_tls()
}

#[test]
fn each_sslmode_maps_to_the_hosts_tls_settings() {
    assert_eq!(host_tls("sslmode=disable").unwrap(), None);
    for (query, accept_invalid, checks_name, has_ca) in [
        ("", true, false, false),
        ("sslmode=require", true, false, false),
        ("sslmode=require&sslrootcert=/ca.pem", false, false, true),
        ("sslmode=verify-ca&sslrootcert=/ca.pem", false, false, true),
        ("sslmode=verify-full&sslrootcert=/ca.pem", false, true, true),
        ("sslmode=verify-ca", false, true, false),
        ("sslrootcert=system", false, true, false),
    ] {
        let tls = host_tls(query).unwrap().unwrap();
        assert_eq!((tls.accept_invalid, tls.checks_name), (accept_invalid, checks_name), "{query}");
        assert_eq!((tls.ca, tls.needs_root), (has_ca.then(|| CA.into()), has_ca), "{query}");
    }
    let query = "sslmode=require&sslnegotiation=direct&sslsni=0&ssl_max_protocol_version=TLSv1.2";
    let tls = host_tls(query).unwrap().unwrap();
    assert_eq!((tls.alpn, tls.sends_name, tls.only_1_2), (Some("postgresql"), false, true));
}

#[test]
fn settings_that_no_host_can_enforce_are_refused_by_name() {
    let strict = Platform { home: || Some("/strict".into()), ..HOST };
    for (url, platform, name) in [
        ("db?sslrootcert=/ca.pem&sslcrl=/list.crl", HOST, "sslcrl "),
        ("db?sslrootcert=/ca.pem&sslcrl=/missing.crl", HOST, "sslcrl "),
        ("db?sslrootcert=/ca.pem&sslcrldir=/lists", HOST, "sslcrldir"),
        ("db?sslrootcert=/ca.pem", strict, "root.crl"),
        ("db?sslrootcert=/ca.der", HOST, "(sslrootcert): /ca.der has no certificate in PEM"),
        ("%2Frun?requirepeer=postgres", HOST, "requirepeer"),
    ] {
        let error = database(&format!("postgres://{url}"), platform).host_tls().unwrap_err();
        assert!(error.to_string().contains(name), "{url}: {error}");
    }
}
