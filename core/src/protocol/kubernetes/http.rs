//! One HTTP/1.1 connection, with one request at a time.

use std::time::{Duration, UNIX_EPOCH};

use super::errors::garbled;
use crate::base::error::Result;
use crate::protocol::Dial;
use crate::protocol::tasks::{Stream, connect};

/// The most bytes of a response's head, or of a chunk's.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The most bytes of a body, or of one event of a watch.
pub(super) const MAX_BODY_BYTES: usize = 32 << 20;

/// What the client needs of a response's status line and headers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) status: u16,
    /// The server's time since 1970, in whole seconds.
    pub(super) date: Option<Duration>,
    pub(super) retry_after: Option<Duration>,
    /// Whether the connection takes no further request.
    pub(super) closes: bool,
}

/// Parses responses from bytes that arrive in any pieces.
#[derive(Debug, Default)]
pub(super) struct Parser {
    pub(super) input: Vec<u8>,
    body: Body,
}

/// What remains of the current response's body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Body {
    #[default]
    Ended,
    Bytes(usize),
    Chunks,
}

impl Parser {
    /// Takes a response's head from the input; `None` if it is incomplete.
    pub(super) fn head(&mut self) -> Result<Option<Head>> {
        let mut headers = [httparse::EMPTY_HEADER; 100];
        let mut response = httparse::Response::new(&mut headers);
        let length = match response.parse(&self.input) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) if self.input.len() < MAX_HEAD_BYTES => return Ok(None),
            _ => return Err(garbled()),
        };
        let header = |name: &str| {
            let found = response.headers.iter().find(|one| one.name.eq_ignore_ascii_case(name))?;
            std::str::from_utf8(found.value).ok()
        };
        let is = |name, value| header(name).is_some_and(|text| text.eq_ignore_ascii_case(value));
        let time =
            |name| httpdate::parse_http_date(header(name)?).ok()?.duration_since(UNIX_EPOCH).ok();
        let body = match header("content-length").map(str::parse) {
            _ if is("transfer-encoding", "chunked") => Body::Chunks,
            Some(Ok(length @ ..=MAX_BODY_BYTES)) => Body::Bytes(length),
            Some(_) => return Err(garbled()),
            // Only a proxy's error page ends with its connection, and nothing in it is needed.
            None => Body::Ended,
        };
        let seconds = header("retry-after").and_then(|text| text.parse().ok());
        let until_date = || time("retry-after")?.checked_sub(time("date")?);
        let head = Head {
            status: response.code.unwrap_or_default(),
            date: time("date"),
            retry_after: seconds.map(Duration::from_secs).or_else(until_date),
            closes: is("connection", "close") || response.version != Some(1) || body == Body::Ended,
        };
        self.input.drain(..length);
        self.body = body;
        Ok(Some(head))
    }

    /// Moves the next piece of the body to `into`. Returns false if that needs more input.
    pub(super) fn piece(&mut self, into: &mut Vec<u8>) -> Result<bool> {
        let (start, length, end, rest) = match self.body {
            Body::Ended => return Ok(true),
            Body::Bytes(length) => (0, length, &b""[..], Body::Ended),
            Body::Chunks => match httparse::parse_chunk_size(&self.input) {
                Ok(httparse::Status::Complete((start, size))) if size <= MAX_BODY_BYTES as u64 => {
                    let rest = if size == 0 { Body::Ended } else { Body::Chunks };
                    (start, usize::try_from(size).unwrap_or_default(), &b"\r\n"[..], rest)
                }
                Ok(httparse::Status::Partial) if self.input.len() < MAX_HEAD_BYTES => {
                    return Ok(false);
                }
                _ => return Err(garbled()),
            },
        };
        let total = start + length + end.len();
        let Some(piece) = self.input.get(start..total) else { return Ok(false) };
        let piece = piece.strip_suffix(end).filter(|_| into.len() + length <= MAX_BODY_BYTES);
        into.extend_from_slice(piece.ok_or_else(garbled)?);
        self.input.drain(..total);
        self.body = rest;
        Ok(true)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.body == Body::Ended
    }
}

/// An open connection. Dropping it closes it.
pub(super) struct Connection {
    stream: Stream,
    parser: Parser,
    server: String,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Connection({})", self.server)
    }
}

impl Connection {
    pub(super) async fn open(dial: Dial) -> Result<Self> {
        let server = dial.name.clone();
        Ok(Self { stream: connect(dial).await?, parser: Parser::default(), server })
    }

    /// Whether the server has neither closed the connection nor sent anything unasked.
    pub(super) async fn is_usable(&mut self) -> bool {
        tokio::select! {
            biased;
            _ = self.stream.read(&mut self.parser.input) => false,
            () = std::future::ready(()) => self.parser.input.is_empty(),
        }
    }

    async fn fill(&mut self) -> Result<()> {
        let read = self.stream.read(&mut self.parser.input).await;
        read.map_err(|failure| failure.into_error(&self.server))
    }

    /// Sends a request, and reads the head of its response.
    pub(super) async fn send(&mut self, request: &[u8], may_arrive_late: bool) -> Result<Head> {
        self.stream.set_needs_reset(!may_arrive_late);
        self.stream.write(request);
        loop {
            if let Some(head) = self.parser.head()? {
                self.stream.set_needs_reset(false);
                return Ok(head);
            }
            self.fill().await?;
        }
    }

    /// Appends the next piece of the body. Returns false if the body had ended. Cancel-safe.
    pub(super) async fn read_piece(&mut self, into: &mut Vec<u8>) -> Result<bool> {
        if self.parser.has_ended() {
            return Ok(false);
        }
        while !self.parser.piece(into)? {
            self.fill().await?;
        }
        Ok(true)
    }

    pub(super) async fn read_body(&mut self) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        while self.read_piece(&mut body).await? {}
        Ok(body)
    }
}
