//! The same URL, variables and files go to fencelock and to `psql`, and both must reach the same
//! verdict. Each attempt is a process of its own, as variables belong to a process.

mod certificates;
mod settings;

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fencelock::blocking::Client;
use fencelock_testserver::{Issued, TestPostgres};

use self::Verdict::{Connects, Refuses, Warns};

const URL: &str = "FENCELOCK_TEST_LIBPQ_URL";
const CONNECTED: &str = "fencelock has connected";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const CA: &str = "basicConstraints=critical,CA:true";
const NAMES: &str = "subjectAltName=DNS:localhost,IP:127.0.0.1";

/// What a client does with a server.
#[derive(Clone, Copy, Debug)]
enum Verdict {
    Connects,
    /// The client connects, and logs a warning with this text.
    Warns(&'static str),
    /// The client's error has this text.
    Refuses(&'static str),
}

/// A server, and a folder that is the home and the working directory of its clients.
struct Fixture {
    server: TestPostgres,
    home: PathBuf,
    psql: PathBuf,
    psql_version: u32,
    mismatches: Vec<String>,
}

impl Fixture {
    /// A server without TLS. The role `app` has the password `canary`.
    fn plain() -> Self {
        Self::with_server(TestPostgres::start(), fencelock_testserver::create_dir())
    }

    /// Starts a server that presents `server.crt`, which `root.crt` has signed for `localhost`.
    fn with_tls() -> Self {
        let home = fencelock_testserver::create_dir();
        fs::write(home.join("ca.ext"), CA).unwrap();
        fs::write(home.join("names.ext"), NAMES).unwrap();
        for line in [
            &format!("req {NEW_KEY} -subj /CN=root -keyout root.key -out root.csr"),
            "x509 -req -in root.csr -extfile ca.ext -signkey root.key -out root.crt",
            &format!("req {NEW_KEY} -subj /CN=localhost -keyout server.key -out server.csr"),
            "x509 -req -in server.csr -extfile names.ext -CA root.crt -CAkey root.key \
             -set_serial 1 -out server.crt",
        ] {
            openssl(&home, line);
        }
        let shown = Issued { cert: home.join("server.crt"), key: home.join("server.key") };
        Self::with_server(TestPostgres::start_tls(&shown), home)
    }

    fn with_server(server: TestPostgres, home: PathBuf) -> Self {
        server.session("postgres").run("CREATE ROLE app SUPERUSER LOGIN PASSWORD 'canary'");
        server.set_hba(&["host all app 127.0.0.1/32 scram-sha-256"]);
        let folder = std::env::var_os("FENCELOCK_POSTGRES_BIN").unwrap_or_default();
        let psql = Path::new(&folder).join("psql");
        let version = Command::new(&psql).arg("--version").output().unwrap().stdout;
        let version = String::from_utf8(version).unwrap();
        let psql_version =
            version.split(|letter: char| !letter.is_ascii_digit()).find_map(|n| n.parse().ok());
        fs::create_dir(home.join(".postgresql")).unwrap();
        Self { server, home, psql, psql_version: psql_version.unwrap(), mismatches: Vec::new() }
    }

    fn url(&self, query: &str) -> String {
        format!("postgres://app:canary@localhost:{}/postgres?{query}", self.server.port())
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.join(name), text).unwrap();
        fs::set_permissions(self.home.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Returns the concatenated contents of files, whose names are separated by spaces.
    fn read(&self, names: &str) -> String {
        names.split(' ').map(|name| fs::read_to_string(self.home.join(name)).unwrap()).collect()
    }

    /// Changes a setting of the server.
    fn set(&self, name: &str, value: &str) {
        self.server.session("postgres").run(&format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.server.reload();
    }

    /// Concatenates these files into one, and sets a server setting to its path.
    fn set_file(&self, setting: &str, names: &str) {
        let path = self.server.socket_dir().join(names.replace(' ', "+"));
        fs::write(&path, self.read(names)).unwrap();
        self.set(setting, path.to_str().unwrap());
    }

    /// Expects this verdict from both fencelock and `psql`. `variables` has the form `A=1 B=2`.
    fn expect_both(&mut self, query: &str, variables: &str, verdict: Verdict) {
        self.expect_both_since(0, &self.url(query), variables, verdict);
    }

    /// Like `expect_both`, but takes a whole URL, and runs `psql` only if it has at least `version`.
    fn expect_both_since(&mut self, version: u32, url: &str, variables: &str, verdict: Verdict) {
        self.expect_fencelock(url, variables, verdict);
        if self.psql_version >= version {
            let (connects, output) = self.run(&self.psql, &["-Xwc", "", url], url, variables);
            if connects == matches!(verdict, Refuses(_)) {
                self.mismatches.push(format!("psql: {variables} {url}: not {verdict:?}: {output}"));
            }
        }
    }

    /// Expects this verdict from fencelock, without running `psql`.
    fn expect_fencelock(&mut self, url: &str, variables: &str, verdict: Verdict) {
        let arguments = ["postgres::libpq::client", "--exact", "--ignored", "--nocapture"];
        let (_, output) = self.run(&std::env::current_exe().unwrap(), &arguments, url, variables);
        let is_right = match verdict {
            Connects => output.contains(CONNECTED) && !output.contains("WARN"),
            Warns(text) => output.contains(CONNECTED) && output.contains(text),
            Refuses(text) => !output.contains(CONNECTED) && output.contains(text),
        };
        if !is_right || output.contains("canary") {
            self.mismatches.push(format!("{variables} {url}: not {verdict:?}: {}", output.trim()));
        }
    }

    fn run(&self, program: &Path, words: &[&str], url: &str, variables: &str) -> (bool, String) {
        let is_kept = |(name, _): &(OsString, _)| !name.as_encoded_bytes().starts_with(b"PG");
        let mut command = Command::new(program);
        command.env_clear().envs(std::env::vars_os().filter(is_kept));
        command.env("HOME", &self.home).env("PGSYSCONFDIR", &self.home).env(URL, url);
        command.envs(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let output = command.args(words).current_dir(&self.home).stdin(Stdio::null()).output();
        let output = output.unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Reports all mismatches of a test together.
impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.home);
        let is_fine = self.mismatches.is_empty() || std::thread::panicking();
        assert!(is_fine, "{}", self.mismatches.join("\n"));
    }
}

fn openssl(folder: &Path, line: &str) {
    let output = Command::new("openssl").args(line.split_whitespace()).current_dir(folder).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "the others run it as a process"]
fn client() {
    let Ok(url) = std::env::var(URL) else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    match Client::connect(&url) {
        Ok(_) => eprintln!("{CONNECTED}"),
        Err(error) => eprintln!("{error}"),
    }
}
