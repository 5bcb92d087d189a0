//! Makes certificates with `openssl`, and compares its verdicts on them with those of clients.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};

use fencelock::blocking::Client;
use fencelock::{ErrorKind, Pem};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ServerConfig, ServerConnection};

use crate::common::patient;

pub(super) const HOST: &str = "db.shop.test";
pub(super) const P_256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
/// The settings of `openssl ca`, and the sections that extensions can name.
const SETTINGS: &str = "[ca]\ndefault_ca=d\n[d]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\n\
    unique_subject=no\ndefault_md=sha256\npolicy=p\n[p]\nO=optional\nCN=optional\n\
    [shop]\nO=Shop\n[bank]\nO=Bank\n";

/// A certificate's file, with the name of its key.
#[derive(Clone, Debug)]
pub(super) struct Cert {
    pub(super) file: String,
    pub(super) key: String,
    /// How it was made, for the report of a mismatch.
    pub(super) label: String,
}

/// What fencelock must make of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    SameAsOpenssl,
    /// OpenSSL accepts it, and fencelock refuses it with these words.
    Stricter(&'static str),
}

/// A way to give CAs to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Door {
    Redis,
    Postgres,
    /// `sslrootcert`, with which OpenSSL allows no partial chain.
    PostgresRoots,
}

pub(super) struct Lab {
    folder: PathBuf,
    last_number: Cell<u32>,
    shown: Arc<Shown>,
    ports: [u16; 2],
    /// How many chains OpenSSL has refused, and accepted.
    counts: [Cell<u32>; 2],
    mismatches: RefCell<Vec<String>>,
}

impl Lab {
    pub(super) fn new() -> Self {
        let shown = Arc::new(Shown::default());
        let lab = Self {
            folder: fencelock_testserver::create_dir(),
            last_number: Cell::new(0),
            ports: [false, true].map(|is_postgres| serve(shown.clone(), is_postgres)),
            shown,
            counts: Default::default(),
            mismatches: RefCell::default(),
        };
        lab.write("index", "");
        lab.write("ca.cnf", SETTINGS);
        lab
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.join(name), text).unwrap();
    }

    fn read(&self, certs: &[&Cert]) -> String {
        certs.iter().map(|cert| fs::read_to_string(self.folder.join(&cert.file)).unwrap()).collect()
    }

    fn openssl(&self, line: &str) -> Output {
        let mut command = Command::new("openssl");
        command.args(line.split_whitespace()).current_dir(&self.folder).output().unwrap()
    }

    fn run(&self, line: &str) {
        let output = self.openssl(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Makes `NAME.key` and `NAME.csr`, unless they exist.
    pub(super) fn key(&self, name: &str, kind: &str) {
        if !self.folder.join(format!("{name}.key")).exists() {
            let files = format!("-keyout {name}.key -out {name}.csr");
            self.run(&format!("req -newkey {kind} -nodes -subj /CN={name} {files}"));
        }
    }

    /// Makes a certificate by a command of `openssl`, which gets `-out` at its end.
    pub(super) fn make(&self, key: &str, command: &str) -> Cert {
        self.key(key, P_256);
        let file = format!("{}.crt", self.last_number.replace(self.last_number.get() + 1));
        self.run(&format!("{command} -out {file}"));
        Cert { file, key: key.to_owned(), label: command.to_owned() }
    }

    /// Makes a certificate that `issuer` signs, or else its own key. Each word of `recipe` is an
    /// extension, or an option such as `-sha1`, with `~` for a space. Without extensions, OpenSSL
    /// before 3.2 makes version 1.
    pub(super) fn issue(
        &self,
        key: &str,
        subject: &str,
        issuer: Option<&Cert>,
        recipe: &str,
    ) -> Cert {
        let (options, extensions): (Vec<_>, Vec<_>) =
            recipe.split_whitespace().partition(|word| word.starts_with('-'));
        let mut options = options.join(" ").replace('~', " ");
        if !extensions.is_empty() {
            self.write("new.ext", &format!("{}\n{SETTINGS}", extensions.join("\n")));
            options += " -extfile new.ext";
        }
        // Only `openssl ca` takes dates.
        let command = match (issuer, recipe.contains("-startdate")) {
            (None, false) => format!("x509 -req -signkey {key}.key"),
            (Some(ca), false) => format!("x509 -req -CA {} -CAkey {}.key", ca.file, ca.key),
            (None, true) => format!("ca -selfsign -keyfile {key}.key"),
            (Some(ca), true) => format!("ca -cert {} -keyfile {}.key", ca.file, ca.key),
        };
        if command.starts_with("ca") {
            options += " -batch -notext -preserveDN -config ca.cnf";
        }
        let made = self.make(key, &format!("{command} -in {key}.csr -subj {subject} {options}"));
        Cert { label: format!("{subject} {recipe}"), ..made }
    }

    /// Compares the verdicts for each of `leaves`, which the server sends before `sent`.
    pub(super) fn compare(&self, trusted: &[&Cert], sent: &[&Cert], leaves: &[Cert]) {
        self.compare_for(HOST, Expected::SameAsOpenssl, trusted, sent, leaves);
    }

    pub(super) fn compare_for(
        &self,
        host: &str,
        expected: Expected,
        trusted: &[&Cert],
        sent: &[&Cert],
        leaves: &[Cert],
    ) {
        self.write("trusted.pem", &self.read(trusted));
        self.write("sent.pem", &self.read(sent));
        let is_address = host.parse::<std::net::IpAddr>().is_ok();
        let options = format!(
            "-purpose sslserver -trusted trusted.pem {} {} {host} {}",
            if sent.is_empty() { "" } else { "-untrusted sent.pem" },
            if is_address { "-verify_ip" } else { "-verify_hostname" },
            leaves.iter().map(|leaf| &*leaf.file).collect::<Vec<_>>().join(" "),
        );
        let [partial, whole] = ["-partial_chain", ""].map(|flag| {
            String::from_utf8(self.openssl(&format!("verify {flag} {options}")).stdout).unwrap()
        });
        for leaf in leaves {
            self.show(leaf, sent);
            let is_listed = |ok: &str| ok.lines().any(|line| line == format!("{}: OK", leaf.file));
            let count = &self.counts[usize::from(is_listed(&partial))];
            count.set(count.get() + 1);
            for door in [Door::Redis, Door::Postgres, Door::PostgresRoots] {
                let theirs = is_listed(if door == Door::PostgresRoots { &whole } else { &partial });
                let ours = self.connect(door, host);
                let is_right = match expected {
                    Expected::SameAsOpenssl => ours.is_ok() == theirs,
                    Expected::Stricter(words) => {
                        theirs && ours.as_ref().is_err_and(|why| why.contains(words))
                    }
                };
                if !is_right {
                    let [trusted, sent] = [trusted, sent]
                        .map(|all| all.iter().map(|cert| &*cert.label).collect::<Vec<_>>());
                    self.mismatches.borrow_mut().push(format!(
                        "{door:?}, {host}: {:?}, sent {sent:?}, trusted {trusted:?}: \
                         OpenSSL accepts: {theirs}, fencelock: {ours:?}",
                        leaf.label
                    ));
                }
            }
        }
    }

    /// The error of a client of Redis for this chain.
    pub(super) fn refusal(&self, trusted: &Cert, sent: &[&Cert], leaf: &Cert) -> String {
        self.write("trusted.pem", &self.read(&[trusted]));
        self.show(leaf, sent);
        self.connect(Door::Redis, HOST).unwrap_err()
    }

    /// Reports the mismatches. The matrix must have had chains of both verdicts.
    pub(super) fn finish(self) {
        let [refused, accepted] = self.counts.each_ref().map(Cell::get);
        let mismatches = self.mismatches.take();
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
        assert!(accepted > 0 && refused > 0, "OpenSSL accepts {accepted}, and refuses {refused}");
    }

    fn show(&self, leaf: &Cert, sent: &[&Cert]) {
        let text = self.read(&[&[leaf], sent].concat());
        let chain = CertificateDer::pem_slice_iter(text.as_bytes()).map(Result::unwrap).collect();
        let key = PrivateKeyDer::from_pem_file(self.folder.join(format!("{}.key", leaf.key)));
        let key = rustls::crypto::ring::sign::any_supported_type(&key.unwrap()).unwrap();
        *self.shown.0.lock().unwrap() = Some(Arc::new(CertifiedKey::new(chain, key)));
    }

    /// Succeeds if a client trusts the server, which then refuses its login.
    fn connect(&self, door: Door, host: &str) -> Result<(), String> {
        let trusted = self.folder.join("trusted.pem");
        let [redis, postgres] = self.ports;
        let postgres = format!("postgres://app@127.0.0.1:{postgres}/shop?sslmode=verify-full");
        let options = patient().tls_server_name(host);
        let (url, options) = match door {
            Door::Redis => {
                (format!("rediss://:a@127.0.0.1:{redis}"), options.tls_ca(Pem::file(trusted)))
            }
            // TLS 1.2 has a check of the server's signature of its own.
            Door::Postgres => (
                format!("{postgres}&ssl_max_protocol_version=TLSv1.2"),
                options.tls_ca(Pem::file(trusted)),
            ),
            Door::PostgresRoots => {
                (format!("{postgres}&sslrootcert={}", trusted.display()), options)
            }
        };
        let error = Client::connect_with(&url, options).unwrap_err();
        if error.kind() == ErrorKind::Denied && error.to_string().contains("trusted me") {
            return Ok(());
        }
        assert!(error.to_string().contains("was rejected"), "{door:?}: {error}");
        Err(error.to_string())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// The chain that the servers present. Real servers would refuse to load some of the chains.
#[derive(Debug, Default)]
struct Shown(Mutex<Option<Arc<CertifiedKey>>>);

impl ResolvesServerCert for Shown {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.lock().unwrap().clone()
    }
}

/// Starts a server that refuses each login after the handshake, and returns its port.
fn serve(shown: Arc<Shown>, is_postgres: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    #[expect(deprecated, reason = "ring is quicker to build")]
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_cert_resolver(shown));
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let session = ServerConnection::new(config.clone()).unwrap();
            std::thread::spawn(move || refuse_login(socket, session, is_postgres));
        }
    });
    port
}

fn refuse_login(
    mut socket: TcpStream,
    mut session: ServerConnection,
    is_postgres: bool,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let refusal: &[u8] = if is_postgres {
        socket.read_exact(&mut [0; 8])?;
        socket.write_all(b"S")?;
        b"E\0\0\0\x1fSFATAL\0C28P01\0Mtrusted me\0\0"
    } else {
        b"-WRONGPASS you trusted me\r\n-NOAUTH you trusted me\r\n"
    };
    let mut stream = rustls::Stream::new(&mut session, &mut socket);
    stream.read_exact(&mut [0])?;
    stream.write_all(refusal)?;
    io::copy(&mut stream, &mut io::sink()).map(drop)
}
