//! The operations on fenced data, which both Rust drivers share.

use std::collections::HashMap;
use std::sync::Mutex;

use fencelock::FencedFile;
use fencelock::fenced::{Fenced, RunError};

use crate::line::{DriverError, Fields, Response};
use crate::support::{lock_mutex, to_driver_error};

/// Handles `fenced`. `of_lease` is set if the request names a lease or a set.
///
/// # Errors
///
/// Returns fencelock's error, or `usage` for one of the Redis client.
pub fn run(of_lease: Option<Fenced<'_>>, fields: &Fields) -> Response {
    let text = |key| fields.text(key).map_err(DriverError::usage);
    let mut fenced = match of_lease {
        Some(fenced) => fenced,
        None => {
            Fenced::with_fence(text("name")?, fields.number("fence").map_err(DriverError::usage)?)
        }
    };
    if let Some(mark) = fields.get("mark") {
        fenced = fenced.mark(mark);
    }
    let command = |words: &str| redis::Cmd::new().arg(words.split(',').collect::<Vec<_>>()).clone();
    let commands: Vec<_> = text("commands")?.split(';').map(command).collect();
    let connection = redis::Client::open(text("url")?).and_then(|client| client.get_connection());
    let replies = match fenced.run(&mut connection.map_err(DriverError::usage)?, &commands) {
        Ok(replies) => replies,
        Err(RunError::Lock(error) | RunError::Command { error, .. }) => {
            return Err(to_driver_error(&error));
        }
        Err(error) => return Err(DriverError::usage(error)),
    };
    let show = |reply| redis::from_redis_value(reply).unwrap_or_else(|_| "nil".to_owned());
    let replies: Vec<String> = replies.into_iter().map(show).collect();
    Ok(Fields::default().with("replies", replies.join(",")))
}

/// The files that a driver has opened, by id.
#[derive(Debug, Default)]
pub struct Files(Mutex<HashMap<String, FencedFile>>);

impl Files {
    /// Handles `open_file`, `read_file` and `replace_file`. `open` is set if the request names a
    /// lease.
    ///
    /// # Errors
    ///
    /// Returns fencelock's error, or `usage` if an argument is missing.
    pub fn execute(
        &self,
        op: &str,
        fields: &Fields,
        open: Option<impl FnOnce(&str) -> fencelock::Result<FencedFile>>,
    ) -> Response {
        let text = |key| fields.text(key).map_err(DriverError::usage);
        let (id, ok, mut files) = (text("file")?, Fields::default(), lock_mutex(&self.0));
        if op == "open_file" {
            let fence = || fields.number("fence").map_err(DriverError::usage);
            let file = match open {
                Some(open) => open(text("path")?),
                None => FencedFile::with_fence(text("path")?, fence()?),
            };
            files.insert(id.to_owned(), file.map_err(|e| to_driver_error(&e))?);
            return Ok(ok);
        }
        let file = files.get(id).ok_or_else(|| DriverError::usage("no such file"))?;
        let response = if op == "read_file" {
            file.read().map(|content| match content {
                Some(content) => ok.with("content", String::from_utf8_lossy(&content)),
                None => ok.with("missing", 1),
            })
        } else {
            file.replace(text("content")?.as_bytes()).map(|()| ok)
        };
        response.map_err(|e| to_driver_error(&e))
    }
}
