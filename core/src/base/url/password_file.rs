//! Reads a password from a file, such as a mounted secret.

use std::fmt::Display;
use std::path::Path;

use crate::base::error::{Error, ErrorKind, Result};
use crate::base::file_text::{self, FileText};

/// The longest file that is read, in bytes. No password is that long.
const MAX_BYTES: u64 = 64 * 1024;

/// The password in a file, without the byte order mark and the blank lines that editors and
/// shells add. The caller has read at least the first 65,537 bytes.
///
/// # Errors
///
/// `Unavailable` if the file has no valid password. This is retryable, as an administrator may be
/// replacing the file.
pub(crate) fn parse_password_file(
    path: &Path,
    read: std::result::Result<Vec<u8>, impl Display>,
) -> Result<String> {
    let failed = |what: String, advice| {
        let what = format!("the password_file {} {what}", path.display());
        Error::new(ErrorKind::Unavailable, what, advice)
    };
    let bytes = read.map_err(|error| {
        failed(
            format!("can't be read: {error}"),
            "give the path of a text file that this process can read",
        )
    })?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(failed(
            "has more than 65,536 bytes".to_owned(),
            "give a file with only the password",
        ));
    }
    let FileText { text, is_malformed } = file_text::decode(&bytes);
    // UTF-16 without a byte order mark passes for UTF-8 that is full of NULs.
    if is_malformed || text.contains('\0') {
        return Err(failed("is not text in UTF-8".to_owned(), "save it as UTF-8"));
    }
    let text = text.trim_end_matches(['\r', '\n']);
    if text.is_empty() || text.contains('\n') && text.trim().is_empty() {
        return Err(failed("is empty".to_owned(), "write the password into the file"));
    }
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    // A file's only line is the password, even if it consists of spaces.
    let password = lines.next().unwrap_or(text);
    if lines.next().is_some() {
        return Err(failed("has several lines".to_owned(), "give a file with only the password"));
    }
    Ok(password.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_password(path: &Path) -> Result<String> {
        parse_password_file(path, (crate::process::platform::NATIVE.read)(path, 65_537))
    }

    fn read(bytes: &[u8]) -> Result<String> {
        static NUMBER: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let name = format!("fencelock-password-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, bytes).unwrap();
        let password = read_password(&path);
        std::fs::remove_file(path).unwrap();
        password
    }

    #[test]
    fn byte_order_mark_and_line_breaks_are_stripped() {
        for bytes in ["p w", "p w\n", "p w\r\n", "\u{feff}p w", "\u{feff}p w\r\n\n"] {
            assert_eq!(read(bytes.as_bytes()).unwrap(), "p w", "{bytes:?}");
        }
        for utf_16 in [b"\xff\xfep\0\xe4\0\n\0", b"\xfe\xff\0p\0\xe4\0\n"] {
            assert_eq!(read(utf_16).unwrap(), "pä");
        }
    }

    #[test]
    fn blank_lines_are_ignored_but_the_spaces_of_a_password_are_kept() {
        for bytes in [" p \n  ", " p \n \t\n\n", " p \r\n \r\n", "\n p \n", "  \r\n p "] {
            assert_eq!(read(bytes.as_bytes()).unwrap(), " p ", "{bytes:?}");
        }
        assert_eq!(read(b"  \n").unwrap(), "  ");
        assert!(read(b" \n \n").unwrap_err().to_string().contains("is empty"));
    }

    #[test]
    fn utf_16_without_a_byte_order_mark_is_rejected_for_its_encoding() {
        for bytes in [b"p\0w\0".as_slice(), b"p\0\r\0\n\0", b"\0p\0\n"] {
            assert!(read(bytes).unwrap_err().to_string().contains("save it as UTF-8"));
        }
    }

    #[test]
    fn invalid_files_are_rejected_without_showing_their_content() {
        let secret = b"canary\ncanary".as_slice();
        let latin_1 = b"canary\xe4".as_slice();
        let cut_utf_16 = b"\xff\xfec\0a\0n".as_slice();
        let long = vec![b'c'; 65_537];
        for bytes in [b"", b"\n".as_slice(), secret, latin_1, cut_utf_16, &long] {
            let error = read(bytes).unwrap_err();
            assert!(
                error.kind() == ErrorKind::Unavailable && !error.to_string().contains("canary")
            );
        }
        let endless = read_password(Path::new("/dev/zero")).unwrap_err();
        assert!(endless.to_string().contains("65,536"), "{endless}");
    }
}
