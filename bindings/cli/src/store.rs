//! Recognises a store that no client has created. It has no locks, but a wrong URL is the likelier
//! cause, so the commands say so.

use std::io::ErrorKind;

/// Returns the path of a `file:` store that does not exist yet. An empty file is no store either.
pub(crate) fn missing_file(server: &str) -> Option<&str> {
    server.strip_prefix("file:").filter(|path| match std::fs::metadata(path) {
        Ok(found) => found.is_file() && found.len() == 0,
        Err(error) => error.kind() == ErrorKind::NotFound,
    })
}

/// Returns the notice for a `file:` store that does not exist yet.
pub(crate) fn describe_missing(server: &str) -> Option<String> {
    missing_file(server).map(|path| format!("the store {path} does not exist yet; check the URL"))
}
