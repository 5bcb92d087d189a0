//! Moves the bytes of one connection, on the engine's thread.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::refusal;
use super::wire::{Garbled, Message, Output, Row, ServerError, decode};
use crate::backend::net::Stream;
use crate::base::error::{Error, ErrorKind, Result};

/// The most memory that the rows of one answer may take, in bytes. The largest real answers, about the
/// holders of 64 locks, take a few MB.
const LARGEST_ANSWER: usize = 32 << 20;
/// The memory that a row or a column takes besides its text, in bytes.
const OVERHEAD: usize = 64;
/// After this many reads without a complete answer, timers get their turn.
const READS: u32 = 16;

/// A connection, before or after its login.
pub(super) struct Connection {
    stream: Stream,
    /// The server, as errors name it.
    pub(super) server: String,
    /// The next wait for a message writes these.
    pub(super) output: Output,
    /// How long [`answer`](Self::answer) waits.
    pub(super) timeout: Duration,
    input: Vec<u8>,
    /// How much of the input was decoded.
    taken: usize,
    /// The memory that the rows of the present answer take, in bytes.
    answer_size: usize,
    /// The reads since the last answer was complete or timers had their turn.
    reads: u32,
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
            taken: 0,
            answer_size: 0,
            reads: 0,
        }
    }

    /// Writes the output, and waits for the next message. It is cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Message> {
        loop {
            if self.answer_size > LARGEST_ANSWER {
                return Err(too_large(&self.server));
            }
            let decoded = decode(&self.input[self.taken..]);
            if let Some((message, length)) = decoded.map_err(|Garbled| garbled(&self.server))? {
                self.taken += length;
                match &message {
                    Message::Row(row) => self.answer_size += length + OVERHEAD * (1 + row.len()),
                    Message::Ready => (self.answer_size, self.reads) = (0, 0),
                    _ => {}
                }
                return Ok(message);
            }
            // A socket that is always readable would use up the task's budget each time, and Tokio then
            // lets no timer of the task fire.
            self.reads += 1;
            if self.reads > READS {
                self.reads = 0;
                tokio::task::yield_now().await;
            }
            self.input.drain(..std::mem::take(&mut self.taken));
            poll_fn(|cx| self.poll_bytes(cx)).await.map_err(|error| {
                Error::unavailable(format!("the connection to {} broke: {error}", self.server))
            })?;
        }
    }

    /// Waits for the whole answer to the next statement, and drops messages meanwhile.
    pub(super) async fn answer(&mut self) -> Result<std::result::Result<Vec<Row>, ServerError>> {
        let answer = tokio::time::timeout(self.timeout, self.read_answer()).await;
        answer.unwrap_or_else(|_| Err(silent(&self.server)))
    }

    async fn read_answer(&mut self) -> Result<std::result::Result<Vec<Row>, ServerError>> {
        let mut answer = Ok(Vec::new());
        loop {
            match (self.next().await, &mut answer) {
                // A server that ends the connection may have said why.
                (Ok(Message::Ready), _) | (Err(_), Err(_)) => return Ok(answer),
                (Ok(Message::Row(row)), Ok(rows)) => rows.push(row),
                (Ok(Message::Error(error)), _) => answer = Err(error),
                (Ok(_), _) => {}
                (Err(error), Ok(_)) => return Err(error),
            }
        }
    }

    /// Runs statements in one transaction, and returns the last row.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Row> {
        self.try_query(sql).await?.map_err(|error| refusal::read(&self.server, &error))
    }

    /// As [`query`](Self::query), but keeps the server's errors apart from those of the connection.
    pub(super) async fn try_query(
        &mut self,
        sql: &str,
    ) -> Result<std::result::Result<Row, ServerError>> {
        // The role's `statement_timeout` is meant for the application's statements.
        self.output.query(&format!("SET LOCAL statement_timeout = 0; {sql}"));
        Ok(self.answer().await?.map(|mut rows| rows.pop().unwrap_or_default()))
    }

    /// Writes as much as the socket takes, and is ready when more was read. Both go on at once, as
    /// a server that can't write stops to read.
    fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let written = self.poll_write(cx);
        let mut bytes = [std::mem::MaybeUninit::uninit(); 8192];
        let mut read = ReadBuf::uninit(&mut bytes);
        match (Pin::new(&mut self.stream.bytes).poll_read(cx, &mut read), written) {
            (Poll::Ready(Ok(())), _) if read.filled().is_empty() => {
                Poll::Ready(Err(io::Error::other("the server closed it")))
            }
            (Poll::Ready(result), _) => {
                self.input.extend(read.filled());
                Poll::Ready(result)
            }
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error)),
            (Poll::Pending, _) => Poll::Pending,
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut stream = Pin::new(&mut self.stream.bytes);
        while !self.output.0.is_empty() {
            match ready!(stream.as_mut().poll_write(cx, &self.output.0))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.output.0.drain(..written)),
            }
        }
        stream.poll_flush(cx)
    }

    /// Writes what is left and ends the session, as far as that is possible without waiting.
    pub(super) fn close(mut self) {
        self.output.terminate();
        // The socket is closed either way.
        let _ = self.poll_write(&mut Context::from_waker(Waker::noop()));
    }
}

fn too_large(server: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("{server} sent an answer that is larger than {} MB", LARGEST_ANSWER >> 20),
        "check the URL's host and port, and that nobody has changed the functions of the schema \
         fencelock",
    )
}

/// The error of a server that takes connections, and does not answer.
pub(super) fn silent(server: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!("{server} did not answer in time"))
}

/// The error of a server that is not a PostgreSQL.
pub(super) fn garbled(server: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("{server} does not answer like a PostgreSQL"),
        "check the URL's host and port (usually 5432)",
    )
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_is_always_readable_leaves_timers_their_turn() {
        let notices = io::Cursor::new(b"N\0\0\0\x05\0".repeat(200_000));
        let mut stream = Stream::new(tokio::net::UnixStream::pair().unwrap().0);
        stream.bytes = Box::new(tokio::io::join(notices, tokio::io::sink()));
        let mut connection = Connection::new(stream, String::new());
        tokio::select! {
            biased;
            _ = connection.answer() => panic!("every notice was read first"),
            () = std::future::ready(()) => {}
        }
    }
}
