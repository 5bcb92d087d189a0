//! A server's directory, and the user that its programs run as.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::wait_until;
use crate::{create_dir, process};

/// `PostgreSQL` and `PgBouncer` refuse to run as root, so root's servers run as `nobody`.
const NOBODY: u32 = 65_534;

/// A script that waits for a line of input or for our process to exit. It then kills the server's
/// suspended children, which can't notice their postmaster's death.
const AWAIT_EXIT: &str = r#"read -r _; kill -KILL $(cat "$1/stopped")"#;

/// A script that removes a killed server's files, and the shared memory segment that they name. It
/// retries, as an exiting process may still write a file.
const REMOVE_DATA: &str = r#"
ipcrm -m "$(awk 'NR == 7 { print $2 }' "$1/data/postmaster.pid")"
rm -rf "$1/data" || { sleep 1; rm -rf "$1/data"; }
"#;

/// A server's directory. It is removed on drop, or at the latest when this process exits.
#[derive(Debug)]
pub(super) struct ServerDir {
    path: PathBuf,
    cleaner: Child,
}

impl ServerDir {
    pub(super) fn new() -> Self {
        let path = create_dir();
        unwrap_io(chown(&path, server_uid(), server_uid()), &path);
        let mut cleaner = Command::new("sh");
        let script = format!(r#"{AWAIT_EXIT}; {REMOVE_DATA} rm -rf "$1""#);
        cleaner.args(["-c", &script, "sweeper"]).arg(&path);
        // Its own process group shields the cleaner from a signal that interrupts the tests.
        cleaner.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { cleaner: unwrap_io(cleaner.spawn(), Path::new("sh")), path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file that only the server's user can read, as `PostgreSQL` requires of a key.
    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path.join(name);
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        unwrap_io(file.and_then(|mut file| file.write_all(text.as_bytes())), &path);
        unwrap_io(chown(&path, server_uid(), server_uid()), &path);
    }

    /// Removes the data of a stopped server.
    pub(super) fn remove_data(&self) {
        let mut remove = self.command(Path::new("sh"));
        remove.args(["-c", REMOVE_DATA, "sh"]).arg(&self.path);
        self.run(remove);
    }

    /// Records which processes are suspended, so that the cleaner can kill them.
    pub(super) fn record_stopped(&self, pids: &[u32]) {
        let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
        self.write("stopped", &pids.join(" "));
    }

    pub(super) fn log(&self) -> String {
        let log = fs::read(self.path.join(process::LOG)).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Builds a command that runs in this directory as the server's user, and writes to the log.
    pub(super) fn command(&self, program: &Path) -> Command {
        let path = self.path.join(process::LOG);
        let log = || unwrap_io(File::options().append(true).create(true).open(&path), &path);
        let mut command = Command::new(program);
        // The caller's PGHOST, PGDATA and the like must not point it to another server.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(&self.path).stdin(Stdio::null()).stdout(log()).stderr(log());
        if let Some(user) = server_uid() {
            command.uid(user).gid(user);
        }
        command
    }

    /// Runs a program, and panics if it fails.
    pub(super) fn run(&self, command: Command) {
        let what = format!("{command:?}");
        let status = start(command).wait();
        assert!(status.is_ok_and(|status| status.success()), "{what} failed:\n{}", self.log());
    }

    /// Starts a server, and waits until it is ready or has exited.
    pub(super) fn serve(
        &self,
        command: Command,
        is_ready: impl Fn() -> bool,
    ) -> Result<Child, String> {
        let mut child = start(command);
        let mut ended = None;
        wait_until("the server answers", || {
            ended = child.try_wait().ok().flatten();
            ended.is_some() || is_ready()
        });
        match ended {
            None => Ok(child),
            Some(status) => {
                Err(format!("the server ended with {status}; its log:\n{}", self.log()))
            }
        }
    }
}

impl Drop for ServerDir {
    fn drop(&mut self) {
        // A forked child may keep the pipe open, so closing it is not enough.
        if let Some(input) = &mut self.cleaner.stdin {
            let _ = input.write_all(b"\n");
        }
        let _ = self.cleaner.wait();
    }
}

pub(super) fn read(path: &Path) -> String {
    unwrap_io(fs::read_to_string(path), path)
}

fn start(command: Command) -> Child {
    let program = command.get_program().display().to_string();
    let who = if server_uid().is_some() { " by the user nobody" } else { "" };
    process::start(command)
        .unwrap_or_else(|reason| panic!("{program} can't be started{who}: {reason}"))
}

fn server_uid() -> Option<u32> {
    rustix::process::geteuid().is_root().then_some(NOBODY)
}

fn unwrap_io<T>(result: io::Result<T>, path: &Path) -> T {
    result.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
