//! Starting the server's process so that it can't outlive ours.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, mpsc};
use std::{env, io, thread};

/// The log's name in the server's directory.
pub(crate) const LOG: &str = "log";

/// The argument that makes the server a Sentinel.
pub(crate) const SENTINEL: &str = "--sentinel";

type Request = (Command, mpsc::SyncSender<io::Result<Child>>);

/// The kernel sends the death signal when the *thread* that started the child ends, and a test's
/// thread ends before a server that several tests share; so one thread, which lives as long as
/// the process, starts all servers.
static SPAWNER: LazyLock<mpsc::Sender<Request>> = LazyLock::new(|| {
    let (sender, requests) = mpsc::channel::<Request>();
    thread::spawn(move || {
        for (mut command, reply) in requests {
            let _ = reply.send(command.spawn());
        }
    });
    sender
});

/// Returns the server's program. The one that is named may lack TLS, so TLS prefers the system's.
fn find_server(uses_tls: bool) -> Option<OsString> {
    let named = env::var_os("FENCELOCK_REDIS_SERVER").filter(|name| !name.is_empty());
    let path = env::var_os("PATH").unwrap_or_default();
    let installed = ["redis-server", "valkey-server"]
        .into_iter()
        .find(|name| env::split_paths(&path).any(|folder| folder.join(name).is_file()))
        .map(OsString::from);
    if uses_tls { installed.or(named) } else { named.or(installed) }
}

/// Starts a server that writes its log into `dir`.
pub(crate) fn spawn(
    port: u16,
    dir: &Path,
    args: &[String],
    environment: &[(String, PathBuf)],
) -> Result<Child, String> {
    let binary = find_server(args.iter().any(|arg| arg == "--tls-port"))
        .ok_or("install redis-server or valkey-server, or name one in FENCELOCK_REDIS_SERVER")?;
    let log = File::create(dir.join(LOG)).map_err(|error| format!("no log file: {error}"))?;
    let log_too = log.try_clone().map_err(|error| format!("no log file: {error}"))?;
    let mut command = Command::new(&binary);
    if args.iter().any(|arg| arg == SENTINEL) {
        // A Sentinel requires a writable configuration file as its first argument.
        let state = dir.join("sentinel.conf");
        File::create(&state).map_err(|error| format!("no file for a Sentinel: {error}"))?;
        command.arg(state);
    }
    command
        .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
        .args(["--save", "", "--appendonly", "no"])
        .args(["--loglevel", "warning", "--daemonize", "no"])
        // By default, a primary waits 5 s for further replicas before it serves the first.
        .args(["--repl-diskless-sync-delay", "0"])
        .arg("--dir")
        .arg(dir)
        .args(args)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(log)
        .stderr(log_too);
    start(command).map_err(|reason| format!("{} can't be started: {reason}", binary.display()))
}

/// Starts a program that, on Linux, is killed when this process exits.
///
/// # Errors
///
/// Describes why the program can't be started.
pub fn start(mut command: Command) -> Result<Child, String> {
    kill_on_parent_exit(&mut command);
    let (reply, answer) = mpsc::sync_channel(1);
    SPAWNER.send((command, reply)).map_err(|error| error.to_string())?;
    let started = answer.recv().map_err(|error| error.to_string())?;
    started.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{error}; `make setup` installs the tests' servers"),
        _ => error.to_string(),
    })
}

/// Only Linux has a death signal. Elsewhere, the test runner kills what a suite leaves behind.
#[cfg(not(target_os = "linux"))]
fn kill_on_parent_exit(_command: &mut Command) {}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the death signal can only be asked for by the child itself")]
fn kill_on_parent_exit(command: &mut Command) {
    use std::os::unix::process::CommandExt;

    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

    let us = getpid();
    // SAFETY: the closure runs between fork and exec; it makes two system calls and allocates
    // nothing.
    unsafe {
        command.pre_exec(move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have died before the call above.
            if getppid() == Some(us) { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
        });
    }
}
