//! Keeps a password in the arguments out of `ps` and out of errors.

use std::sync::LazyLock;

/// The arguments that are URLs or connection strings with a password, wherever they stand. They are
/// read before [`erase_urls`] overwrites them.
static SECRETS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let words = std::env::args_os().filter_map(|word| word.into_string().ok());
    words
        .map(|word| value_of(&word).to_owned())
        .filter(|value| fencelock::has_password(value))
        .collect()
});

/// Returns the `VALUE` of `--wait=VALUE`, `-w=VALUE` or `-wVALUE`, or an argument that is no option
/// as it is.
fn value_of(word: &str) -> &str {
    match word.strip_prefix("--") {
        Some(long) => long.split_once('=').map_or(word, |(_, value)| value),
        None if word.starts_with('-') => word.get(2..).unwrap_or(word).trim_start_matches('='),
        None => word,
    }
}

/// Hides the arguments that contain a password, wherever a message quotes them.
pub(crate) fn hide_urls(message: &str) -> String {
    SECRETS.iter().fold(message.to_owned(), |text, url| text.replace(url, "<URL>"))
}

/// Overwrites the arguments that may have a password in this process's memory, from where `ps` shows
/// them to every user.
/// Call it after the arguments are parsed, and before another thread starts.
#[cfg(any(target_os = "linux", target_os = "macos"))]
#[expect(unsafe_code, reason = "the standard library gives only copies of the arguments")]
pub(crate) fn erase_urls() {
    use std::os::unix::ffi::OsStringExt;

    LazyLock::force(&SECRETS);
    let words: Vec<_> = std::env::args_os().map(OsStringExt::into_vec).collect();
    let (mut place, mut follows_option) = (first_argument(), false);
    for word in &words {
        // SAFETY: the kernel lays the arguments out one behind the other, each with a NUL, in writable
        // memory. No other thread exists that could read them.
        let original = unsafe { std::slice::from_raw_parts_mut(place, word.len() + 1) };
        if original[..word.len()] != *word {
            // The memory differs from the arguments, as after `ld.so --argv0`, so leave it alone.
            return;
        }
        // A mistyped URL can have its password anywhere before an `@`, or in any parameter.
        let url = if follows_option { Some(&word[..]) } else { word.strip_prefix(b"--url=") };
        let url = url.filter(|url| url.contains(&b'@') || url.contains(&b'='));
        let mut secrets = SECRETS.iter().map(String::as_bytes);
        if let Some(url) = url.or_else(|| secrets.find(|secret| word.ends_with(secret))) {
            original[word.len() - url.len()..word.len()].fill(b'*');
        }
        (place, follows_option) = (original.as_mut_ptr_range().end, word == b"--url");
    }
}

/// Windows shows a command line only to its own user and to administrators.
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
pub(crate) fn erase_urls() {}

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
