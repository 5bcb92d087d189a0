//! Takes the place of `tls` if the feature `tls` is off. `rediss://` URLs are refused, so there is
//! never a value of these types.

use std::future::Ready;
use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

use super::Stream;
use super::tcp::ServerLabel;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::tls::TlsOptions;
use crate::process::descriptor::{AsFd, BorrowedFd};
use crate::protocol::{Dial, Failure, Handshake};

#[derive(Debug)]
pub(crate) enum Settings {}

impl Settings {
    pub(crate) fn new(_: &TlsOptions, _: &str) -> Result<Self> {
        Err(Error::new(
            ErrorKind::Unsupported,
            "this URL needs TLS, but fencelock was built without it",
            "enable the feature `aws-lc-rs` or `ring` of the crate fencelock, as \
             `default-features = false` turns TLS off",
        ))
    }

    pub(crate) fn for_host(&self, _: &str) -> Result<Self> {
        match *self {}
    }

    pub(crate) fn denied(&self, _: &io::Error) -> Option<Error> {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) enum TlsSocket {}

impl AsFd for TlsSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match *self {}
    }
}

impl TlsSocket {
    pub(crate) fn has_read_ahead(&self) -> bool {
        match *self {}
    }

    pub(crate) fn has_unsent_bytes(&self) -> bool {
        match *self {}
    }

    pub(crate) fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        match *self {}
    }

    pub(crate) fn flush_records(&mut self) -> io::Result<()> {
        match *self {}
    }
}

pub(crate) fn open(
    _: &Dial,
    settings: &Settings,
    _: &str,
    _: u16,
) -> Ready<Result<(TcpStream, Duration), Failure>> {
    match *settings {}
}

pub(crate) fn into_socket(_: TcpStream) -> io::Result<TlsSocket> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn upgrade(
    _: ServerLabel<'_>,
    settings: &Settings,
    _: Stream,
) -> Ready<Result<(Stream, Handshake), Failure>> {
    match *settings {}
}

pub(crate) fn tcp_stream(stream: &TcpStream) -> &TcpStream {
    stream
}
