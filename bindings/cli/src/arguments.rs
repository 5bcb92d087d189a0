//! Keeps a password in the arguments out of `ps` and out of errors.

use clap::error::{ContextKind, ContextValue};

/// Whether a URL or a connection string may have a password, before an `@` or in a parameter.
fn may_have_password(text: &[u8]) -> bool {
    text.contains(&b'@') || text.contains(&b'=')
}

/// Keeps clap from quoting a URL that was given without `--url`.
pub(crate) fn hide_in_error(error: &mut clap::Error) {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && (word.contains(":/") || word.to_ascii_lowercase().contains("password="))
            && may_have_password(word.as_bytes())
        {
            error.insert(kind, ContextValue::String("<URL>".to_owned()));
            let tip = "give a URL by FENCELOCK_URL or --url";
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
    }
}

/// Overwrites the value of `--url` in this process's memory, from where `ps` shows it to every user.
/// Call it after the arguments are parsed, and before another thread starts.
#[cfg(any(target_os = "linux", target_os = "macos"))]
#[expect(unsafe_code, reason = "the standard library gives only copies of the arguments")]
pub(crate) fn erase_url() {
    use std::os::unix::ffi::OsStringExt;

    let words: Vec<_> = std::env::args_os().map(OsStringExt::into_vec).collect();
    let (mut place, mut follows_option) = (first_argument(), false);
    for word in &words {
        // SAFETY: the kernel lays the arguments out one behind the other, each with a NUL, in writable
        // memory. No other thread exists that could read them.
        let original = unsafe { std::slice::from_raw_parts_mut(place, word.len() + 1) };
        if original[..word.len()] != *word {
            // A dynamic loader that was called with `--argv0` has put another name in.
            return;
        }
        let url = if follows_option { Some(&word[..]) } else { word.strip_prefix(b"--url=") };
        if let Some(url) = url.filter(|url| may_have_password(url)) {
            original[word.len() - url.len()..word.len()].fill(b'*');
        }
        (place, follows_option) = (original.as_mut_ptr_range().end, word == b"--url");
    }
}

/// Windows shows a command line only to its own user and to administrators.
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
pub(crate) fn erase_url() {}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library gives only copies of the arguments")]
fn first_argument() -> *mut u8 {
    unsafe extern "C" {
        static program_invocation_name: *mut u8;
    }
    // SAFETY: glibc and musl set this to `argv[0]` before `main`, and nothing changes it.
    unsafe { program_invocation_name }
}

#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "the standard library gives only copies of the arguments")]
fn first_argument() -> *mut u8 {
    // SAFETY: the result points to `argv`, which has the program's name at least.
    unsafe { (**libc::_NSGetArgv()).cast() }
}
