//! A private Kubernetes API server with its etcd. It has no nodes, and runs no pods.

mod gateway;
mod https;
mod namespace;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

pub use self::gateway::{Gateway, Interception};
use self::https::Https;
pub use self::namespace::TestNamespace;
use crate::{Authority, Issued, create_dir, kill_and_reap, process, reserve_port};

/// Where `scripts/setup/tool.sh kubernetes` installs the programs, under Cargo's target folder.
/// `FENCELOCK_KUBERNETES_BIN` overrides it.
const PROGRAMS: &str = "tools/kubernetes/bin";
/// How long the API server may take to start, or to answer after a fault.
const LIMIT: Duration = Duration::from_secs(240);
/// The bearer token of the administrator.
const ADMIN: &str = "token-of-the-test-admin";

static SHARED: OnceLock<TestKubernetes> = OnceLock::new();

/// A running API server; dropping it stops the server and removes its directory.
#[derive(Debug)]
pub struct TestKubernetes {
    dir: PathBuf,
    authority: Authority,
    certificate: Issued,
    port: u16,
    etcd_url: String,
    admin: Https,
    etcd: Mutex<Option<Child>>,
    server: Mutex<Option<Child>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write(path: &Path, text: &str) {
    if let Err(error) = fs::write(path, text) {
        panic!("{} can't be written: {error}", path.display())
    }
}

/// Calls `poll` until it returns a value.
fn wait_for<T>(what: impl Fn() -> String, mut poll: impl FnMut() -> Option<T>) -> T {
    let give_up = Instant::now() + LIMIT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < give_up, "timed out waiting for {}", what());
        std::thread::sleep(Duration::from_millis(50));
    }
}

extern "C" fn stop_shared() {
    if let Some(shared) = SHARED.get() {
        shared.stop();
        let _ = shared.authority.ca().parent().map(fs::remove_dir_all);
    }
}

impl TestKubernetes {
    /// Returns the server that the tests of this process share. It stops when the process exits,
    /// and its etcd does not wait for the disk.
    #[expect(unsafe_code, reason = "a static is never dropped")]
    pub fn shared() -> &'static Self {
        SHARED.get_or_init(|| {
            // SAFETY: the function takes no arguments, and does not unwind.
            unsafe { libc::atexit(stop_shared) };
            Self::start_with(&["--unsafe-no-fsync".to_owned()])
        })
    }

    /// Starts a server whose etcd waits for the disk, as in production.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(etcd_options: &[String]) -> Self {
        let (dir, authority, port) = (create_dir(), Authority::new(), reserve_port());
        let [etcd_url, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", reserve_port()));
        write(&dir.join("tokens"), &format!("{ADMIN},admin,1,system:masters\n"));
        let cluster = Self {
            certificate: authority.issue(&["127.0.0.1", "localhost"]),
            admin: Https::new(port, &authority.ca()),
            dir,
            authority,
            port,
            etcd_url: etcd_url.clone(),
            etcd: Mutex::default(),
            server: Mutex::default(),
        };
        let options = [
            "--data-dir=etcd".to_owned(),
            format!("--listen-client-urls={etcd_url}"),
            format!("--advertise-client-urls={etcd_url}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=default={peer}"),
        ];
        *lock(&cluster.etcd) = Some(cluster.spawn("etcd", &[&options, etcd_options].concat()));
        cluster.launch();
        cluster
    }

    /// Starts one of the programs. It gets no environment, which could name a real cluster.
    fn spawn(&self, program: &str, options: &[String]) -> Child {
        let target = std::env::var_os("CARGO_TARGET_DIR")
            .unwrap_or(concat!(env!("CARGO_MANIFEST_DIR"), "/../../target").into());
        let folder = std::env::var_os("FENCELOCK_KUBERNETES_BIN")
            .map_or_else(|| Path::new(&target).join(PROGRAMS), PathBuf::from);
        let mut command = Command::new(folder.join(program));
        command.args(options).env_clear().current_dir(&self.dir).stdin(Stdio::null());
        let log = File::create(self.dir.join(format!("{program}.log")));
        command.stdout(Stdio::null()).stderr(log.map_or_else(|_| Stdio::null(), Stdio::from));
        process::start(command).unwrap_or_else(|reason| {
            panic!("{program} can't be started ({reason}); run scripts/setup/setup.sh kubernetes")
        })
    }

    /// Returns the end of a program's log.
    pub fn log(&self, program: &str) -> String {
        let log = fs::read_to_string(self.dir.join(format!("{program}.log"))).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    /// Starts the API server, for the first time or after [`kill`](Self::kill), and waits until it
    /// is ready.
    pub fn launch(&self) {
        let (cert, key) = (self.certificate.cert.display(), self.certificate.key.display());
        let options = format!(
            "--etcd-servers={}\n--bind-address=127.0.0.1\n--advertise-address=127.0.0.1\n\
             --secure-port={}\n--endpoint-reconciler-type=none\n--cert-dir=.\n\
             --tls-cert-file={cert}\n--tls-private-key-file={key}\n--client-ca-file={}\n\
             --token-auth-file=tokens\n--authorization-mode=RBAC\n--service-account-issuer=test\n\
             --service-account-key-file={cert}\n--service-account-signing-key-file={key}",
            self.etcd_url,
            self.port,
            self.authority.ca().display(),
        );
        let options: Vec<_> = options.lines().map(str::to_owned).collect();
        let mut server = lock(&self.server);
        let server = server.insert(self.spawn("kube-apiserver", &options));
        let logs =
            || format!("kube-apiserver:\n{}\n{}", self.log("kube-apiserver"), self.log("etcd"));
        wait_for(logs, || {
            // On a busy machine, the server can give up before etcd listens.
            if server.try_wait().is_ok_and(|status| status.is_some()) {
                *server = self.spawn("kube-apiserver", &options);
            }
            self.admin
                .request(ADMIN, "GET", "/readyz", &Value::Null)
                .ok()
                .filter(|got| got.0 == 200)
        });
    }

    /// Kills the API server (SIGKILL). Its etcd keeps the data.
    pub fn kill(&self) {
        lock(&self.server).take().iter_mut().for_each(kill_and_reap);
    }

    /// Suspends the API server with SIGSTOP. Connections stay open, but get no responses.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes a paused API server with SIGCONT.
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        // The child has not been reaped, so its id is still valid.
        if let Some(child) = &*lock(&self.server) {
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    fn stop(&self) {
        self.kill();
        lock(&self.etcd).take().iter_mut().for_each(kill_and_reap);
        let _ = fs::remove_dir_all(&self.dir);
    }

    /// The API server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The authority of the server's certificate. The server also accepts its client certificates.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// Sends a request as the administrator, and returns the status and the body. A `PATCH` with
    /// an array is a JSON Patch, and a string is YAML. Retries while the server is down or starting.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let send = || self.admin.request(ADMIN, method, path, body).ok();
        let is_final = |(status, _): &(u16, Value)| !matches!(status, 429 | 500..);
        wait_for(|| format!("{method} {path}"), || send().filter(is_final))
    }

    /// Sends a request that must succeed, and returns the body.
    pub fn expect(&self, method: &str, path: &str, body: &Value) -> Value {
        let (status, body) = self.request(method, path, body);
        assert!(status < 300, "{method} {path}: {body}");
        body
    }

    /// Writes the administrator's kubeconfig for a program, and returns the option that names it.
    fn kubeconfig(&self, program: &str) -> String {
        let server = format!("https://127.0.0.1:{}", self.port);
        let cluster = json!({"server": server, "certificate-authority": self.authority.ca()});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": ADMIN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        let file = format!("{program}.kubeconfig");
        write(&self.dir.join(&file), &config.to_string());
        format!("--kubeconfig={file}")
    }

    /// Starts kube-controller-manager with these controllers, separated by commas. It is killed
    /// when this process exits.
    pub fn start_controllers(&self, controllers: &str) -> Child {
        let options = [
            self.kubeconfig("kube-controller-manager"),
            "--secure-port=0".to_owned(),
            "--leader-elect=false".to_owned(),
            format!("--controllers={controllers}"),
        ];
        self.spawn("kube-controller-manager", &options)
    }

    /// Starts kube-scheduler, which elects its leader by client-go, in this Lease. It is killed when
    /// this process exits.
    pub fn start_scheduler(&self, namespace: &str, lease: &str, options: &[&str]) -> Child {
        let mut all = vec![
            self.kubeconfig("kube-scheduler"),
            "--secure-port=0".to_owned(),
            format!("--leader-elect-resource-namespace={namespace}"),
            format!("--leader-elect-resource-name={lease}"),
        ];
        all.extend(options.iter().map(ToString::to_string));
        self.spawn("kube-scheduler", &all)
    }
}

impl Drop for TestKubernetes {
    fn drop(&mut self) {
        self.stop();
    }
}
