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

/// This script waits for a line or for the end of our process. Then it kills the server's stopped
/// children, which can't notice its death.
const AWAIT_THE_END: &str = r#"read -r _; kill -KILL $(cat "$1/stopped")"#;

/// This script removes the files of a killed server, and the segment of shared memory that they name.
/// A process that is just ending may still write one.
const REMOVE_DATA: &str = r#"
ipcrm -m "$(awk 'NR == 7 { print $2 }' "$1/data/postmaster.pid")"
rm -rf "$1/data" || { sleep 1; rm -rf "$1/data"; }
"#;

/// A directory that is removed when its value is dropped, or else when this process ends.
#[derive(Debug)]
pub(super) struct Home {
    path: PathBuf,
    sweeper: Child,
}

impl Home {
    pub(super) fn new() -> Self {
        let path = create_dir();
        must(chown(&path, other_user(), other_user()), &path);
        let mut sweeper = Command::new("sh");
        let script = format!(r#"{AWAIT_THE_END}; {REMOVE_DATA} rm -rf "$1""#);
        sweeper.args(["-c", &script, "sweeper"]).arg(&path);
        // A group of its own keeps it from the signal that ends the tests.
        sweeper.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Self { sweeper: must(sweeper.spawn(), Path::new("sh")), path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file that the server's user alone can read, as `PostgreSQL` demands of a key.
    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path.join(name);
        let file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
        must(file.and_then(|mut file| file.write_all(text.as_bytes())), &path);
        must(chown(&path, other_user(), other_user()), &path);
    }

    /// Removes the data of a server that does not run.
    pub(super) fn remove_data(&self) {
        let mut remove = self.command(Path::new("sh"));
        remove.args(["-c", REMOVE_DATA, "sh"]).arg(&self.path);
        self.run(remove);
    }

    /// Tells the sweeper which processes stand still.
    pub(super) fn note_stopped(&self, pids: &[u32]) {
        let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
        self.write("stopped", &pids.join(" "));
    }

    pub(super) fn log(&self) -> String {
        let log = fs::read(self.path.join(process::LOG)).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// A program that runs here as the server's user, and writes to the log.
    pub(super) fn command(&self, program: &Path) -> Command {
        let path = self.path.join(process::LOG);
        let log = || must(File::options().append(true).create(true).open(&path), &path);
        let mut command = Command::new(program);
        // The caller's PGHOST, PGDATA and the like must not lead it to another server.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(&self.path).stdin(Stdio::null()).stdout(log()).stderr(log());
        if let Some(user) = other_user() {
            command.uid(user).gid(user);
        }
        command
    }

    /// Runs a program to its end.
    pub(super) fn run(&self, command: Command) {
        let what = format!("{command:?}");
        let status = start(command).wait();
        assert!(status.is_ok_and(|status| status.success()), "{what} failed:\n{}", self.log());
    }

    /// Starts a server, and returns when it answers or has ended.
    pub(super) fn serve(
        &self,
        command: Command,
        answers: impl Fn() -> bool,
    ) -> Result<Child, String> {
        let mut child = start(command);
        let mut ended = None;
        wait_until("the server answers", || {
            ended = child.try_wait().ok().flatten();
            ended.is_some() || answers()
        });
        match ended {
            None => Ok(child),
            Some(status) => {
                Err(format!("the server ended with {status}; its log:\n{}", self.log()))
            }
        }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        // A forked child may keep the pipe open, so closing it is not enough.
        if let Some(input) = &mut self.sweeper.stdin {
            let _ = input.write_all(b"\n");
        }
        let _ = self.sweeper.wait();
    }
}

pub(super) fn read(path: &Path) -> String {
    must(fs::read_to_string(path), path)
}

fn start(command: Command) -> Child {
    let program = command.get_program().display().to_string();
    let who = if other_user().is_some() { " by the user nobody" } else { "" };
    process::start(command)
        .unwrap_or_else(|reason| panic!("{program} can't be started{who}: {reason}"))
}

fn other_user() -> Option<u32> {
    rustix::process::geteuid().is_root().then_some(NOBODY)
}

fn must<T>(result: io::Result<T>, path: &Path) -> T {
    result.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
