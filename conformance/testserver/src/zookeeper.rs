//! Private `ZooKeeper` servers: one, or an ensemble.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::report::HANG_LIMIT;
use crate::{Issued, create_dir, kill_and_reap, process, reserve_port};

/// The class path of Debian's package `zookeeper`. `FENCELOCK_ZOOKEEPER` overrides it.
const CLASS_PATH: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar";

/// A server's TLS port, and the settings that enable it.
struct Tls {
    port: u16,
    settings: String,
}

/// A running ensemble; dropping it stops its servers and removes their directories.
#[derive(Debug)]
pub struct TestEnsemble {
    dir: PathBuf,
    members: Vec<Member>,
    tls_port: Option<u16>,
}

#[derive(Debug)]
struct Member {
    port: u16,
    dir: PathBuf,
    child: Mutex<Option<Child>>,
}

impl TestEnsemble {
    /// Starts `size` servers, and waits until they serve clients. The shortest session timeout is
    /// twice `tick_ms`.
    pub fn start(size: usize, tick_ms: u64) -> Self {
        Self::start_linked(size, tick_ms, |_, _, port| port)
    }

    /// Starts one server that also accepts TLS, on a second port.
    pub fn start_tls(tick_ms: u64, certificate: &Issued) -> Self {
        let identity = certificate.cert.with_extension("both.pem");
        let parts = [&certificate.key, &certificate.cert].into_iter().map(fs::read_to_string);
        let written = parts.collect::<io::Result<String>>();
        let written = written.and_then(|both| fs::write(&identity, both));
        if let Err(error) = written {
            panic!("{}: {error}", identity.display())
        }
        let port = reserve_port();
        let settings = format!(
            "secureClientPort={port}\nssl.keyStore.type=PEM\nssl.keyStore.location={}\n\
             ssl.clientAuth=none\n\
             serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n",
            identity.display()
        );
        Self::start_as(1, tick_ms, Some(&Tls { port, settings }), |_, _, port| port)
    }

    /// Like [`start`](Self::start), but lets a proxy stand between the servers.
    /// `link(from, to, port)` returns the port that server `from` uses to reach `port` of server
    /// `to`.
    pub fn start_linked(
        size: usize,
        tick_ms: u64,
        link: impl FnMut(usize, usize, u16) -> u16,
    ) -> Self {
        Self::start_as(size, tick_ms, None, link)
    }

    fn start_as(
        size: usize,
        tick_ms: u64,
        tls: Option<&Tls>,
        mut link: impl FnMut(usize, usize, u16) -> u16,
    ) -> Self {
        let dir = create_dir();
        let ports: Vec<[u16; 3]> = (0..size).map(|_| [(); 3].map(|()| reserve_port())).collect();
        let mut others = |from: usize| {
            let mut text = String::new();
            if size > 1 {
                text.push_str("initLimit=20\nsyncLimit=10\n");
            }
            for (to, [_, quorum, election]) in ports.iter().enumerate().filter(|_| size > 1) {
                let mut reached = |port| if to == from { port } else { link(from, to, port) };
                let (quorum, election) = (reached(*quorum), reached(*election));
                let _ = writeln!(text, "server.{}=127.0.0.1:{quorum}:{election}", to + 1);
            }
            text
        };
        let member = |(number, [port, ..]): (usize, &[u16; 3])| {
            let ensemble = others(number - 1);
            let dir = dir.join(number.to_string());
            // `forceSync` is off, as waiting for the disk would take most of the time.
            let settings = format!(
                "tickTime={tick_ms}\ndataDir={}\nclientPort={port}\n\
                 clientPortAddress=127.0.0.1\nmaxSessionTimeout=3600000\nmaxClientCnxns=0\n\
                 admin.enableServer=false\n4lw.commands.whitelist=*\nforceSync=no\n\
                 extendedTypesEnabled=true\n{ensemble}{}",
                dir.display(),
                tls.map_or("", |tls| &tls.settings)
            );
            let written = fs::create_dir(&dir)
                .and_then(|()| fs::write(dir.join("zoo.cfg"), settings))
                .and_then(|()| fs::write(dir.join("myid"), number.to_string()));
            if let Err(error) = written {
                panic!("{}: {error}", dir.display())
            }
            Member { port: *port, dir, child: Mutex::default() }
        };
        let members = (1..).zip(&ports).map(member).collect();
        let tls_port = tls.map(|tls| tls.port);
        let ensemble = Self { dir: dir.clone(), members, tls_port };
        for number in 0..size {
            ensemble.launch(number);
        }
        ensemble.await_service();
        ensemble
    }

    /// The address of all servers, without a path.
    pub fn url(&self) -> String {
        let hosts: Vec<String> =
            self.members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();
        format!("zookeeper://{}", hosts.join(","))
    }

    /// The server's TLS address.
    pub fn tls_url(&self) -> String {
        match self.tls_port {
            Some(port) => format!("zookeeper+tls://127.0.0.1:{port}"),
            None => panic!("this ensemble was not started with TLS"),
        }
    }

    /// Returns the number of servers.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// A server's port on 127.0.0.1.
    pub fn port(&self, number: usize) -> u16 {
        self.members[number].port
    }

    /// Returns `standalone`, `leader` or `follower`, or `None` if the server is not serving
    /// clients.
    pub fn role(&self, number: usize) -> Option<String> {
        let response = admin_command(self.members[number].port, "srvr").ok()?;
        Some(response.lines().find_map(|line| line.strip_prefix("Mode: "))?.to_owned())
    }

    /// Returns the version that the first server reports.
    pub fn version(&self) -> String {
        let response = admin_command(self.members[0].port, "srvr").unwrap_or_default();
        let version = response.lines().find_map(|line| line.strip_prefix("Zookeeper version: "));
        version.and_then(|version| version.split('-').next()).unwrap_or("?").to_owned()
    }

    /// Returns the timeout of each session that is connected to the first server.
    pub fn session_timeouts(&self) -> Vec<Duration> {
        let response = admin_command(self.members[0].port, "cons").unwrap_or_default();
        let timeouts = response.split(',').filter_map(|field| field.strip_prefix("to="));
        timeouts.filter_map(|ms| ms.parse().ok()).map(Duration::from_millis).collect()
    }

    /// Returns the leader's number, if there is a leader.
    pub fn leader(&self) -> Option<usize> {
        (0..self.size()).find(|&number| self.role(number).as_deref() == Some("leader"))
    }

    /// Waits until every running server serves clients.
    pub fn await_service(&self) {
        // A server opens its TLS port last.
        let accepts_tls = || {
            self.tls_port.is_none_or(|port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok())
        };
        let give_up = Instant::now() + HANG_LIMIT;
        for (number, member) in self.members.iter().enumerate() {
            while member.is_running() && !(self.role(number).is_some() && accepts_tls()) {
                assert!(Instant::now() < give_up, "a ZooKeeper does not serve:\n{}", member.log());
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }

    /// Starts a server that is not running. A killed server keeps its data.
    pub fn launch(&self, number: usize) {
        let member = &self.members[number];
        let mut child = member.child.lock().unwrap_or_else(PoisonError::into_inner);
        if child.is_none() {
            match start(&member.dir) {
                Ok(started) => *child = Some(started),
                Err(reason) => panic!("a ZooKeeper can't be started: {reason}"),
            }
        }
    }

    /// Kills a server, and restarts it without its data.
    pub fn restart_empty(&self, number: usize) {
        self.kill(number);
        let _ = fs::remove_dir_all(self.members[number].dir.join("version-2"));
        self.launch(number);
        self.await_service();
    }

    /// Kills a server (SIGKILL).
    pub fn kill(&self, number: usize) {
        let mut child = self.members[number].child.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(mut child) = child.take() {
            kill_and_reap(&mut child);
        }
    }

    /// Suspends a server with SIGSTOP. Connections stay open, but get no responses.
    pub fn pause(&self, number: usize) {
        self.members[number].signal(Signal::STOP);
    }

    /// Resumes a paused server with SIGCONT.
    pub fn resume(&self, number: usize) {
        self.members[number].signal(Signal::CONT);
    }
}

impl Member {
    fn is_running(&self) -> bool {
        self.child.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        // The child has not been reaped, so its id is still valid.
        if let Some(child) = &*child {
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.join(process::LOG)).unwrap_or_default()
    }
}

impl Drop for TestEnsemble {
    fn drop(&mut self) {
        for number in 0..self.size() {
            self.kill(number);
        }
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Returns the server's class path, including Netty, which it needs for TLS.
fn class_path() -> String {
    if let Ok(given) = std::env::var("FENCELOCK_ZOOKEEPER") {
        return given;
    }
    assert!(
        CLASS_PATH.split(':').all(|jar| Path::new(jar).exists()),
        "no ZooKeeper: run `make setup`, or set FENCELOCK_ZOOKEEPER"
    );
    let mut path = CLASS_PATH.to_owned();
    for file in fs::read_dir("/usr/share/java").into_iter().flatten().flatten() {
        if file.file_name().to_string_lossy().starts_with("netty") {
            let _ = write!(path, ":{}", file.path().display());
        }
    }
    path
}

fn start(dir: &Path) -> Result<Child, String> {
    let log = File::create(dir.join(process::LOG)).map_err(|error| error.to_string())?;
    let log_too = log.try_clone().map_err(|error| error.to_string())?;
    let mut command = Command::new("java");
    command
        .args(["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"])
        .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        .args(["-cp", &class_path(), "org.apache.zookeeper.server.quorum.QuorumPeerMain"])
        .arg(dir.join("zoo.cfg"))
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(log_too);
    process::start(command)
}

/// Sends a four-letter admin command, and returns the response.
fn admin_command(port: u16, command: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(command.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
