//! Takes the place of `unix` on Windows. URLs that name a Unix socket are refused, so none is ever
//! opened.

use std::future::{Ready, ready};
use std::io;
pub(crate) use std::net::TcpStream as UnixStream;
use std::path::Path;

use crate::base::error::{Error, ErrorKind, Result};

pub(crate) fn check(advice: &'static str) -> Result<()> {
    Err(Error::new(
        ErrorKind::Unsupported,
        "the URL names a Unix socket, which fencelock can't use on Windows",
        advice,
    ))
}

pub(crate) fn connect(_: &Path) -> Ready<io::Result<tokio::net::TcpStream>> {
    ready(Err(io::ErrorKind::Unsupported.into()))
}

pub(crate) fn peer_id(_: &tokio::net::TcpStream) -> Option<u32> {
    None
}

pub(crate) fn user_name(_: u32) -> Option<String> {
    None
}
