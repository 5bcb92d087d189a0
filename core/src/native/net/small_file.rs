//! Reads the small files that users name: certificates and keys. Anything else, such as an endless
//! device, is rejected before it consumes time and memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::base::file_text;
use crate::base::tls::MAX_PEM_BYTES;

/// The largest file that is read, in bytes.
const MAX_BYTES: u64 = MAX_PEM_BYTES as u64;

/// How many seconds to wait for the first byte of a pipe, such as a shell's `<(command)`.
#[cfg(unix)]
const PIPE_TIMEOUT_SECS: i64 = 3;

/// Reads a file that is not blank.
///
/// # Errors
///
/// What is wrong with the file, as the end of a sentence.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let file = open(path)?;
    let mut content = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut content).map_err(unreadable)?;
    if content.len() as u64 > MAX_BYTES {
        return Err(format!("is larger than {} MB", MAX_BYTES / 1024 / 1024));
    }
    if file_text::decode(&content).text.trim_ascii().is_empty() {
        return Err("is empty".to_owned());
    }
    Ok(content)
}

#[expect(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn unreadable(error: io::Error) -> String {
    format!("can't be read: {error}")
}

#[cfg(unix)]
fn open(path: &Path) -> Result<File, String> {
    use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};

    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use rustix::fs::{OFlags, fcntl_setfl};
    // Without O_NONBLOCK, opening a named pipe would block until it has a writer.
    let mut options = File::options();
    let options = options.read(true).custom_flags(libc::O_NONBLOCK);
    let file = options.open(path).map_err(unreadable)?;
    let kind = file.metadata().map_err(unreadable)?.file_type();
    if kind.is_dir() {
        return Err("is a directory".to_owned());
    }
    if kind.is_char_device() || kind.is_block_device() {
        return Err("is a device, not a file".to_owned());
    }
    if kind.is_fifo() {
        let mut watched = [PollFd::new(&file, PollFlags::IN)];
        let limit = Timespec { tv_sec: PIPE_TIMEOUT_SECS, tv_nsec: 0 };
        let written = poll(&mut watched, Some(&limit)).map_err(|error| unreadable(error.into()))?;
        if written == 0 {
            return Err("is a pipe that no process writes to".to_owned());
        }
        fcntl_setfl(&file, OFlags::empty()).map_err(|error| unreadable(error.into()))?;
    }
    Ok(file)
}

#[cfg(windows)]
#[expect(unsafe_code, reason = "the standard library takes a device for a file")]
fn open(path: &Path) -> Result<File, String> {
    use std::os::windows::io::AsRawHandle;

    use windows_sys::Win32::Storage::FileSystem::{FILE_TYPE_DISK, GetFileType};
    // Check for a directory explicitly, as Windows would report only "access denied".
    if path.is_dir() {
        return Err("is a directory".to_owned());
    }
    let file = File::open(path).map_err(unreadable)?;
    // SAFETY: the handle is open.
    if unsafe { GetFileType(file.as_raw_handle()) } != FILE_TYPE_DISK {
        return Err("is a device, not a file".to_owned());
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn anything_but_a_small_file_is_rejected() {
        let folder = std::env::temp_dir().join(format!("fencelock-small-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("file");
        let read_of = |content: &[u8]| {
            fs::write(&path, content).unwrap();
            read(&path)
        };
        assert_eq!(read_of(b"secret\n").unwrap(), b"secret\n");
        let error_for = |content: &[u8]| read_of(content).unwrap_err();
        assert_eq!(error_for(b"\n"), "is empty");
        assert_eq!(error_for(b"\xEF\xBB\xBF\r\n"), "is empty");
        assert!(error_for(&vec![b'x'; 5 << 20]).contains("larger than 4 MB"));
        assert_eq!(read(&folder).unwrap_err(), "is a directory");
        let device = if cfg!(windows) { "NUL" } else { "/dev/zero" };
        assert!(read(Path::new(device)).unwrap_err().contains("device"));
        assert!(read(&folder.join("none")).unwrap_err().contains("os error 2"));
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    #[cfg(unix)]
    fn a_pipe_is_read_if_a_process_writes_to_it() {
        let folder = std::env::temp_dir().join(format!("fencelock-pipe-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let pipe = folder.join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        assert_eq!(read(&pipe).unwrap_err(), "is a pipe that no process writes to");
        let writer = pipe.clone();
        let writing = std::thread::spawn(move || fs::write(writer, "secret").unwrap());
        assert_eq!(read(&pipe).unwrap(), b"secret");
        writing.join().unwrap();
        fs::remove_dir_all(folder).unwrap();
    }
}
