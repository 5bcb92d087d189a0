//! URLs of the stores without a server: `file:PATH` and `memory:`.

use std::fmt;
use std::path::PathBuf;

use super::parameters::normalize_name;
use super::{decode, text};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::tls::TlsOptions;

/// Where an embedded store is kept.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Location {
    /// The locks are kept in this file; `None` for the user's default file.
    File(Option<PathBuf>),
    /// The locks are kept in this process's memory, in the store with this name.
    Memory(String),
}

/// A parsed `file:` or `memory:` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EmbeddedUrl {
    pub(crate) location: Location,
    /// Whether the file's group may use the store (`mode=group`).
    pub(crate) group: bool,
    pub(crate) prefix: Option<String>,
}

impl EmbeddedUrl {
    /// Refuses TLS options, which could have no effect.
    pub(crate) fn check_tls(tls: &TlsOptions) -> Result<()> {
        if *tls == TlsOptions::default() {
            return Ok(());
        }
        Err(Error::invalid(
            "TLS options are given, but this store has no server",
            "leave the options out, or give a rediss:// URL",
        ))
    }
}

impl fmt::Display for EmbeddedUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Location::File(None) => f.write_str("file:"),
            Location::File(Some(path)) => write!(f, "file:{}", path.display()),
            Location::Memory(name) => write!(f, "memory:{name}"),
        }
    }
}

const SYNTAX_ADVICE: &str = "write file:PATH[?prefix=…&mode=group], file: for your own default store, or \
    memory:[NAME][?prefix=…]; in a path, write % ? # as %25 %3F %23";

/// Parses a `file:` or `memory:` URL; `None` for another scheme.
pub(super) fn parse(url: &str) -> Result<Option<EmbeddedUrl>> {
    let Some((scheme, rest)) = url.split_once(':') else {
        return Ok(None);
    };
    let file = match scheme.to_ascii_lowercase().as_str() {
        "file" if cfg!(not(target_family = "wasm")) => true,
        "memory" => false,
        _ => return Ok(None),
    };
    if rest.contains('#') {
        return Err(Error::invalid("the URL has a # part", SYNTAX_ADVICE));
    }
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    if file {
        check_path(place)?;
    }
    let place = decode(place)?;
    if place.contains(char::is_control) {
        return Err(Error::invalid("the URL has a control character", SYNTAX_ADVICE));
    }
    let location =
        if file { file_location(place, cfg!(windows))? } else { memory_location(&place)? };
    let mut parsed = EmbeddedUrl { location, group: false, prefix: None };
    read_query(query, &mut parsed)?;
    Ok(Some(parsed))
}

/// Rejects a path that probably names a different file than intended, where locks would exclude no
/// other client. Takes the path before percent-decoding.
fn check_path(path: &str) -> Result<()> {
    let name = path.rsplit(std::path::is_separator).next().unwrap_or(path);
    if path.starts_with(' ') || path.ends_with(' ') || name.starts_with(' ') {
        return Err(Error::invalid(
            "the URL has a space beside its path",
            "remove it (a space in the path is written as %20)",
        ));
    }
    if path.starts_with(['"', '\'']) {
        return Err(Error::invalid(
            "the URL's path is in quotes",
            "remove the quotes: a path may have spaces without them",
        ));
    }
    if text::has_variable(path) {
        return Err(Error::invalid(
            "the URL's path has an unreplaced variable",
            "write the whole path (a $ in the path is written as %24)",
        ));
    }
    Ok(())
}

/// The file that a URL's path names, by the rules of Windows or those of Unix.
fn file_location(path: String, on_windows: bool) -> Result<Location> {
    let path = match path.strip_prefix("//") {
        // file:///path and file://localhost/path, as in RFC 8089.
        Some(rest) if rest.starts_with('/') => rest.to_owned(),
        Some(rest) if rest.to_ascii_lowercase().starts_with("localhost/") => {
            rest["localhost".len()..].to_owned()
        }
        Some(_) => {
            return Err(Error::invalid(
                "the URL names a host, or has a path after two slashes",
                "write file:/path, file:///path or file:path",
            ));
        }
        None => path,
    };
    let path = if on_windows { windows_path(&path)? } else { path };
    // The operating system treats repeated leading slashes as one.
    let path = match path.trim_start_matches('/') {
        rest if rest.len() == path.len() => path,
        rest => format!("/{rest}"),
    };
    if path == "~" || path.starts_with('~') && path.contains('/') {
        return Err(Error::invalid(
            "the URL's path begins with ~, which only a shell replaces",
            "write the whole path, or file: for your own default store",
        ));
    }
    if path.ends_with('/') {
        return Err(Error::invalid(
            "the URL names a directory",
            "name the file that is to hold the locks, such as file:/path/locks.db",
        ));
    }
    Ok(Location::File((!path.is_empty()).then(|| path.into())))
}

/// Normalizes a Windows path: replaces `\` by `/`, and removes a URL's `/` before the drive letter.
fn windows_path(path: &str) -> Result<String> {
    let path = path.replace('\\', "/");
    if path.starts_with("//") {
        return Err(Error::new(
            ErrorKind::Unsupported,
            "the URL names a network share or a device",
            "name a file on a local disk; to lock across machines, use redis://",
        ));
    }
    let (path, below_drive) = match path.as_bytes() {
        [b'/', drive, b':', b'/', ..] if drive.is_ascii_alphabetic() => (&path[1..], &path[3..]),
        [drive, b':', b'/', ..] if drive.is_ascii_alphabetic() => (&path[..], &path[2..]),
        _ => (&path[..], &path[..]),
    };
    // `C:locks.db` depends on a hidden working directory, and `a:b` is a stream inside a file.
    if below_drive.contains([':', '*', '?', '"', '<', '>', '|']) {
        return Err(Error::invalid(
            "the URL's path has a character that Windows does not allow in a name",
            r"write a path such as file:C:\locks\locks.db or file:///C:/locks/locks.db",
        ));
    }
    Ok(path.to_owned())
}

fn memory_location(name: &str) -> Result<Location> {
    // Accept memory://, which users write by analogy with redis://.
    let name = name.strip_prefix("//").unwrap_or(name);
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.len() > 128 || !name.bytes().all(plain) {
        return Err(Error::invalid(
            "the URL's name for a store in memory has characters other than letters, digits and - \
             _ .",
            SYNTAX_ADVICE,
        ));
    }
    Ok(Location::Memory(name.to_owned()))
}

fn read_query(query: &str, parsed: &mut EmbeddedUrl) -> Result<()> {
    let mut mode = None;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let place = match name {
            _ if normalize_name(name) == "prefix" => &mut parsed.prefix,
            "mode" if matches!(parsed.location, Location::File(_)) => &mut mode,
            _ => {
                return Err(Error::invalid(
                    format!("{} is unknown", super::query::describe_parameter(query, name)),
                    "known parameters are prefix, and mode (private or group) with file:; a store \
                     without a server has no database, user, password or TLS",
                ));
            }
        };
        if place.replace(decode(value)?).is_some() {
            return Err(Error::invalid(
                format!("the URL's parameter {name:?} is given twice"),
                "give it only once",
            ));
        }
    }
    parsed.group = match mode.as_deref() {
        None | Some("private") => false,
        Some("group") => true,
        Some(_) => {
            return Err(Error::invalid("the URL's mode is not private or group", SYNTAX_ADVICE));
        }
    };
    if parsed.group && parsed.location == Location::File(None) {
        return Err(Error::invalid(
            "your own default store can't be shared with a group",
            "name a file that the group can use, such as file:/srv/locks/locks.db?mode=group",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(url: &str) -> Location {
        parse(url).unwrap().unwrap().location
    }

    #[test]
    fn all_store_url_forms_are_accepted() {
        let file = |path: &str| Location::File(Some(path.into()));
        assert_eq!(location("file:/a/b.db"), file("/a/b.db"));
        assert_eq!(location("file:///a/b.db"), file("/a/b.db"));
        assert_eq!(location("FILE:a%20b.db"), file("a b.db"));
        #[cfg(unix)]
        assert_eq!(location("file:////a/b.db"), file("/a/b.db"));
        for same in ["file:%2Fa/b.db", "file://localhost/a/b.db", "file:///a/b.db?"] {
            assert_eq!(location(same), file("/a/b.db"), "{same}");
        }
        assert_eq!(location("file:"), Location::File(None));
        assert_eq!(location("memory://tests-1"), Location::Memory("tests-1".to_owned()));
        assert_eq!(location("memory:"), Location::Memory(String::new()));
        assert_eq!(location("memory:tests-1"), Location::Memory("tests-1".to_owned()));
        assert_eq!(parse("file:/a?prefix=my app:").unwrap().unwrap().prefix.unwrap(), "my app:");
        let shared = parse("file:/a?mode=group&prefix=app%3A").unwrap().unwrap();
        assert!(shared.group && shared.prefix.as_deref() == Some("app:"));
        assert_eq!(parse("redis://localhost").unwrap(), None);
    }

    #[test]
    fn windows_has_drives_and_two_separators() {
        let read = |path: &str| file_location(path.to_owned(), true).map_err(|error| error.kind());
        for same in [r"C:\a b\é", "C:/a b/é", "/C:/a b/é", "///C:/a b/é", r"//localhost/C:\a b\é"]
        {
            assert_eq!(read(same), Ok(Location::File(Some("C:/a b/é".into()))), "{same}");
        }
        assert_eq!(read(r"a\b"), Ok(Location::File(Some("a/b".into()))));
        assert_eq!(read(""), Ok(Location::File(None)));
        for bad in ["C:a", "C:", r"C:\", r"C:\a\", r"C:\a:b", r"~\a", "C:/a*", "//C:/a", "é:/a"] {
            assert_eq!(read(bad), Err(ErrorKind::InvalidArgument), "{bad}");
        }
        for remote in [r"\\host\share\a", "////host/share/a", r"\\.\pipe\a", r"/\host\share\a"] {
            assert_eq!(read(remote), Err(ErrorKind::Unsupported), "{remote}");
        }
    }

    #[test]
    fn invalid_store_urls_are_rejected() {
        for url in [
            "file://host/path",
            "file:~/locks.db",
            "file:~me/locks.db",
            "file: /a",
            "file:/a ?mode=group",
            "file:/a/ b",
            "file:\"/a b\"",
            "file:$HOME/a",
            "file:/srv/${APP}.db",
            "file:/a/",
            "file:/a?mode=public",
            "file:/a?mode=group&mode=group",
            "file:?mode=group",
            "file:/a?db=0",
            "file:/a?tls_ca=/ca.pem",
            "file:/a#part",
            "file:/a%zz",
            "memory:a/b",
            "memory:?mode=group",
        ] {
            let refused = parse(url).unwrap_err();
            assert_eq!(refused.kind(), ErrorKind::InvalidArgument, "{url}");
        }
    }
}
