//! The files of `--metrics`. Beside `job.prom`, each active run keeps a hidden file locked. The
//! kernel releases that lock when the run is killed, which is visible from other containers, too.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::files;

/// How long a run waits for the folder's lock. A stalled process that holds it must not block the
/// job.
const FOLDER_LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of bytes read from a file; our files are far shorter.
const MAX_FILE_LEN: u64 = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Waiting,
    Running,
}

/// The folder of a job's file.
pub(super) struct Folder {
    path: PathBuf,
    file: PathBuf,
    /// The common prefix of the names of the job's hidden files.
    prefix: OsString,
}

impl Folder {
    pub(super) fn of(file: &Path) -> io::Result<Self> {
        let is_file = fs::symlink_metadata(file).map_or(true, |found| found.is_file());
        let is_folder = file.to_string_lossy().ends_with(std::path::is_separator);
        let file = std::path::absolute(file)?;
        let (Some(path), Some(name), true) =
            (file.parent(), file.file_name(), is_file && !is_folder)
        else {
            return Err(io::Error::other("it is not a regular file; give a name such as job.prom"));
        };
        let mut prefix = OsString::from(".");
        prefix.push(name);
        prefix.push(".fencelock-");
        Ok(Self { path: path.to_owned(), prefix, file })
    }

    pub(super) fn file(&self) -> &Path {
        &self.file
    }

    /// Returns the job's name. It is the file's stem, as two files must not contain the same
    /// series.
    pub(super) fn job(&self) -> String {
        self.file.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Locks the folder against other runs until the result is dropped, on a best-effort basis.
    pub(super) fn lock_folder(&self) -> Option<File> {
        files::lock_folder(&self.path, FOLDER_LOCK_TIMEOUT)
    }

    /// Creates a hidden file that the collector's user can read, whatever the umask is.
    fn create(&self, extension: &str) -> io::Result<(PathBuf, File)> {
        // Processes in two containers may have the same id.
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut name = self.prefix.clone();
        name.push(format!("{}-{}.{extension}", process::id(), time.subsec_nanos()));
        let path = self.path.join(name);
        let file = files::create(&path)?;
        Ok((path, file))
    }

    /// Creates this run's hidden file, which shows other runs that it has been waiting since `now`.
    pub(super) fn enter(&self, now: f64) -> io::Result<RunFile> {
        let (path, file) = self.create("run")?;
        let run_file = RunFile { path, file };
        files::lock(&run_file.file)?;
        run_file.note(Phase::Waiting, now).map(|()| run_file)
    }

    /// Returns the active runs, each with its phase and that phase's start time, and the number of
    /// runs that were killed since the last call.
    pub(super) fn runs(&self) -> io::Result<(Vec<(Phase, f64)>, usize)> {
        let (mut alive, mut killed) = (Vec::new(), 0);
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name();
            let rest = name.as_encoded_bytes().strip_prefix(self.prefix.as_encoded_bytes());
            let is_run = rest.is_some_and(|rest| rest.ends_with(b".run"))
                && entry.file_type().is_ok_and(|kind| kind.is_file());
            let Some(Ok(file)) = is_run.then(|| File::open(entry.path())) else { continue };
            if files::is_alive(&file, &entry.path()) {
                alive.extend(RunFile::read(file));
            } else if fs::remove_file(entry.path()).is_ok() {
                killed += 1;
            }
        }
        Ok((alive, killed))
    }

    /// The text of the job's file; empty if there is none yet.
    pub(super) fn read(&self) -> io::Result<String> {
        match File::open(&self.file) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            file => text_of(file?),
        }
    }

    /// Replaces the job's file atomically, so that the collector never reads a partial file.
    pub(super) fn replace(&self, text: &str) -> io::Result<()> {
        let (path, mut file) = self.create("new")?;
        let written =
            file.write_all(text.as_bytes()).and_then(|()| files::rename(&path, &self.file));
        written.inspect_err(|_| drop(fs::remove_file(&path)))
    }
}

fn text_of(file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_LEN).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The hidden file of this run. It is removed when this is dropped.
pub(super) struct RunFile {
    path: PathBuf,
    file: File,
}

impl RunFile {
    pub(super) fn note(&self, phase: Phase, since: f64) -> io::Result<()> {
        let phase = if phase == Phase::Running { "running" } else { "waiting" };
        // The line has a fixed length, so it overwrites the previous one completely.
        files::overwrite(&self.file, format!("{phase} {since:20.3}\n").as_bytes())
    }

    fn read(file: File) -> Option<(Phase, f64)> {
        let text = text_of(file).ok()?;
        let (phase, since) = text.split_once(' ')?;
        let phase = if phase == "running" { Phase::Running } else { Phase::Waiting };
        Some((phase, since.trim().parse().ok()?))
    }
}

impl Drop for RunFile {
    fn drop(&mut self) {
        // The file may be gone with its folder.
        let _ = fs::remove_file(&self.path);
    }
}
