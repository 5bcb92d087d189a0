//! Sends and receives the messages of one connection.

use std::time::Duration;

use super::errors;
use super::transaction::QUERY_PRELUDE;
use super::wire::{Garbled, Message, Output, Row, ServerError, decode};
use crate::base::error::{Error, ErrorKind, Result};
use crate::protocol::tasks::{self, Stream};

/// The most memory that the rows of one reply may take, in bytes. The largest real replies, about
/// the holders of 64 locks, take a few MB.
const MAX_REPLY_BYTES: usize = 32 << 20;
/// The memory that a row or a column takes besides its text, in bytes.
const OVERHEAD: usize = 64;

/// A connection, before or after its login.
pub(super) struct Connection {
    stream: Stream,
    /// The server's name in error messages.
    pub(super) server: String,
    /// The unsent messages, which the next call of [`next`](Self::next) writes.
    pub(super) output: Output,
    /// How long [`next_reply`](Self::next_reply) waits.
    pub(super) timeout: Duration,
    input: Vec<u8>,
    /// How many bytes of `input` were decoded.
    decoded_len: usize,
    /// The memory that the rows of the current reply take, in bytes.
    reply_size: usize,
}

impl Connection {
    pub(super) fn new(stream: Stream, server: String) -> Self {
        let (output, input) = (Output::default(), Vec::new());
        Self {
            stream,
            server,
            output,
            timeout: Duration::MAX,
            input,
            decoded_len: 0,
            reply_size: 0,
        }
    }

    /// Writes the output, and waits for the next message. It is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Message> {
        if !self.output.0.is_empty() {
            self.stream.write(&self.output.0);
            self.output.0.clear();
        }
        loop {
            if self.reply_size > MAX_REPLY_BYTES {
                return Err(too_large(&self.server));
            }
            let decoded = decode(&self.input[self.decoded_len..]);
            if let Some((message, length)) = decoded.map_err(|Garbled| garbled(&self.server))? {
                self.decoded_len += length;
                match &message {
                    Message::Row(row) => self.reply_size += length + OVERHEAD * (1 + row.len()),
                    Message::Ready => self.reply_size = 0,
                    _ => {}
                }
                return Ok(message);
            }
            self.input.drain(..std::mem::take(&mut self.decoded_len));
            let read = self.stream.read(&mut self.input).await;
            read.map_err(|failure| failure.into_error(&self.server))?;
        }
    }

    /// Waits for the complete reply to the next statement. Notifications are dropped meanwhile.
    pub(super) async fn next_reply(
        &mut self,
    ) -> Result<std::result::Result<Vec<Row>, ServerError>> {
        let reply = tasks::timeout(self.timeout, self.read_reply()).await;
        reply.unwrap_or_else(|_| Err(silent(&self.server)))
    }

    async fn read_reply(&mut self) -> Result<std::result::Result<Vec<Row>, ServerError>> {
        let mut reply = Ok(Vec::new());
        loop {
            match (self.next().await, &mut reply) {
                // If the connection ends after a server error, that error is the better
                // explanation.
                (Ok(Message::Ready), _) | (Err(_), Err(_)) => return Ok(reply),
                (Ok(Message::Row(row)), Ok(rows)) => rows.push(row),
                (Ok(Message::Error(error)), _) => reply = Err(error),
                (Ok(_), _) => {}
                (Err(error), Ok(_)) => return Err(error),
            }
        }
    }

    /// Runs statements in one transaction, and returns the last row.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Row> {
        self.try_query(sql).await?.map_err(|error| errors::read(&self.server, &error))
    }

    /// As [`query`](Self::query), but returns a server's error separately from a connection's.
    pub(super) async fn try_query(
        &mut self,
        sql: &str,
    ) -> Result<std::result::Result<Row, ServerError>> {
        self.output.query(&format!("{QUERY_PRELUDE} {sql}"));
        Ok(self.next_reply().await?.map(|mut rows| rows.pop().unwrap_or_default()))
    }

    /// As [`Stream::set_needs_reset`].
    pub(super) fn set_needs_reset(&self, needs_reset: bool) {
        self.stream.set_needs_reset(needs_reset);
    }

    /// Ends the session, without waiting for the server.
    pub(super) fn close(mut self) {
        self.output.terminate();
        self.stream.write(&self.output.0);
    }
}

fn too_large(server: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("{server} sent an answer that is larger than {} MB", MAX_REPLY_BYTES >> 20),
        "check the URL's host and port, and that nobody has changed the functions of the schema \
         fencelock",
    )
}

/// The error for a server that accepts connections, but does not reply.
pub(super) fn silent(server: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!("{server} did not answer in time"))
}

/// The error for a server that does not speak PostgreSQL's protocol.
pub(super) fn garbled(server: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("{server} does not answer like a PostgreSQL"),
        "check the URL's host and port (usually 5432)",
    )
}
