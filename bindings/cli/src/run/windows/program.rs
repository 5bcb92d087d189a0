//! Finds a command as `cmd` does, and passes it its arguments exactly as the user wrote them.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::windows::ffi::OsStringExt;
use std::os::windows::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use windows_sys::Win32::System::Environment::GetCommandLineW;

/// The file extensions that Windows can execute, in the order of the usual `PATHEXT`.
const EXTENSIONS: [&str; 4] = [".com", ".exe", ".bat", ".cmd"];

/// Returns the raw text of this program's trailing `arguments`, including their quotes.
///
/// Each program splits its command line by rules of its own. `cmd /c` and `msiexec` would
/// misunderstand one that was split and joined again.
#[expect(unsafe_code, reason = "the standard library has the command line only in pieces")]
pub(in crate::run) fn as_written(arguments: &[OsString]) -> OsString {
    // SAFETY: the command line is NUL-terminated, and lives as long as the process.
    let line = unsafe {
        let start = GetCommandLineW();
        std::slice::from_raw_parts(
            start,
            (0..usize::MAX).take_while(|&at| *start.add(at) != 0).count(),
        )
    };
    OsString::from_wide(skip_words(line, env::args_os().len().saturating_sub(arguments.len())))
}

/// Skips the first `words` of a command line, by the rules of `env::args`.
fn skip_words(mut line: &[u16], words: usize) -> &[u16] {
    let is_blank = |letter: u16| letter == u16::from(b' ') || letter == u16::from(b'\t');
    for word in 0..words {
        let (mut is_quoted, mut is_escaped) = (false, false);
        let length = line.iter().position(|&letter| {
            is_quoted ^= letter == u16::from(b'"') && !is_escaped;
            // A backslash escapes nothing in the program's own name.
            is_escaped = word > 0 && letter == u16::from(b'\\') && !is_escaped;
            is_blank(letter) && !is_quoted
        });
        line = &line[length.unwrap_or(line.len())..];
        line = &line[line.iter().take_while(|&&letter| is_blank(letter)).count()..];
    }
    line
}

/// Builds the command for `name`. `written` is the raw text of `arguments`: see [`as_written`].
pub(in crate::run) fn command(
    name: &OsStr,
    arguments: &[OsString],
    written: &OsStr,
) -> io::Result<Command> {
    let missing = || io::Error::new(ErrorKind::NotFound, "there is no such program");
    let program = std::path::absolute(find(Path::new(name)).ok_or_else(missing)?)?;
    let extension = program.extension().unwrap_or_default();
    let mut command = Command::new(&program);
    if extension.eq_ignore_ascii_case("bat") || extension.eq_ignore_ascii_case("cmd") {
        // The standard library quotes these for `cmd`, which would otherwise interpret `&` and `%`.
        command.args(arguments);
    } else if !written.is_empty() {
        command.raw_arg(written);
    }
    Ok(command)
}

fn find(name: &Path) -> Option<PathBuf> {
    let listed = env::var("PATHEXT").unwrap_or_else(|_| EXTENSIONS.join(";")).to_lowercase();
    let extensions = listed.split(';').filter(|extension| EXTENSIONS.contains(extension));
    // A file without an extension is a Unix script, like `npm` beside `npm.cmd`.
    let extensions: Vec<_> = name.extension().map(|_| "").into_iter().chain(extensions).collect();
    folders(name).into_iter().find_map(|folder| {
        let mut files = extensions.iter().map(|extension| {
            let mut file = folder.join(name).into_os_string();
            file.push(extension);
            PathBuf::from(file)
        });
        // The programs of Microsoft's store are links that can't be followed.
        files.find(|file| file.symlink_metadata().is_ok_and(|found| !found.is_dir()))
    })
}

/// Returns the folders to search for `name`. The empty path is the current folder.
fn folders(name: &Path) -> Vec<PathBuf> {
    if name.file_name() != Some(name.as_os_str()) {
        return vec![PathBuf::new()];
    }
    let here = env::var_os("NoDefaultCurrentDirectoryInExePath").is_none().then(PathBuf::new);
    let path = env::var_os("PATH").unwrap_or_default();
    let listed = env::split_paths(&path).filter(|folder| !folder.as_os_str().is_empty());
    here.into_iter().chain(listed).collect()
}
