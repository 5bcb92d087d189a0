//! Reads RESP2 and RESP3 from the bytes that a Redis has sent. It has no socket.

use std::io::{self, Read};

/// The maximum nesting depth of a reply. The replies to our requests have three levels.
const MAX_DEPTH: usize = 8;
/// How long a line may be: a status, an error or a number.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// The maximum size of a reply. The largest real one has 10 MB: a slot map with 16,384 ranges.
const MAX_REPLY_BYTES: usize = 32 * 1024 * 1024;
/// The maximum number of elements in a reply. The largest slot map has about 300,000.
const MAX_ELEMENTS: usize = 1 << 20;
/// A reply above this size is parsed only once it is complete, instead of after each read.
const LONG_REPLY_BYTES: usize = 16 * 1024;
/// How much of an error is kept: enough for any that servers write, and short enough to be quoted.
const MAX_ERROR_BYTES: usize = 500;

/// The prefixes of messages that arrive as arrays, which Kvrocks sends even in RESP3. No reply to
/// our requests begins like this.
const ARRAY_MESSAGES: [&[u8]; 2] = [b"*3\r\n$7\r\nmessage\r\n", b"*3\r\n$8\r\nsmessage\r\n"];

/// A reply, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// No value.
    Nil,
    /// A number.
    Int(i64),
    /// A string, which may contain arbitrary bytes.
    Text(Vec<u8>),
    /// A list. A map becomes a list of alternating keys and values.
    List(Vec<Reply>),
    /// An error reply.
    Error(ServerError),
}

impl Reply {
    /// The error that this reply is, or the errors in its list: of several leases that are renewed
    /// together, each has its own.
    pub(super) fn errors(&self) -> impl Iterator<Item = &ServerError> {
        let parts = match self {
            Self::List(parts) => &parts[..],
            reply => std::slice::from_ref(reply),
        };
        parts.iter().filter_map(|part| match part {
            Self::Error(error) => Some(error),
            _ => None,
        })
    }
}

/// Whether a list is a message on a channel: see [`ARRAY_MESSAGES`].
pub(super) fn is_message(parts: &[Reply]) -> bool {
    matches!(parts, [Reply::Text(kind), _, _] if kind == b"message" || kind == b"smessage")
}

/// An error that the server replied with, such as `NOSCRIPT No matching script.`
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerError {
    /// The error's first word.
    pub code: String,
    /// The rest of the error's text.
    pub detail: String,
}

impl ServerError {
    fn parse(line: &[u8]) -> Self {
        let line = sanitize(line);
        let (code, detail) = line.split_once(' ').unwrap_or((&line, ""));
        Self { code: code.to_owned(), detail: detail.to_owned() }
    }
}

/// Makes a server's text fit for an error message: truncates it, and replaces control characters.
pub(super) fn sanitize(text: &[u8]) -> String {
    let short = &text[..text.len().min(MAX_ERROR_BYTES)];
    let mut short = String::from_utf8_lossy(short).replace(char::is_control, " ");
    if text.len() > MAX_ERROR_BYTES {
        short.push('…');
    }
    short
}

/// A whole reply or message that a server has sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Received {
    /// The reply to a request.
    Reply(Reply),
    /// An unsolicited message, such as one on a channel. Its first element is its kind.
    Push(Vec<Reply>),
}

/// The error of bytes that are not RESP, or nothing that a server would send us.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Garbled;

/// Buffers received bytes, and parses replies from them.
#[derive(Clone, Debug)]
pub struct Decoder {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// The progress of the scan for the end of a long reply.
    scan: EndScan,
}

/// The first size of the buffer, which has room for most replies.
const INITIAL_CAPACITY: usize = 1024;

impl Default for Decoder {
    fn default() -> Self {
        Self { buffer: vec![0; INITIAL_CAPACITY], start: 0, end: 0, scan: EndScan::default() }
    }
}

/// Two decoders are equal if they have the same bytes left to read.
impl PartialEq for Decoder {
    fn eq(&self, other: &Self) -> bool {
        self.buffer[self.start..self.end] == other.buffer[other.start..other.end]
    }
}

impl Eq for Decoder {}

impl std::hash::Hash for Decoder {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.buffer[self.start..self.end].hash(state);
    }
}

impl Decoder {
    /// Reads once from the stream. Returns whether there may be more to read.
    ///
    /// # Errors
    ///
    /// The stream's errors, and `UnexpectedEof` at its end.
    pub fn receive(&mut self, stream: &mut impl Read) -> io::Result<bool> {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
            if self.buffer.len() > LONG_REPLY_BYTES {
                self.buffer = vec![0; INITIAL_CAPACITY];
            }
        } else if self.end == self.buffer.len() {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
            if self.end * 2 > self.buffer.len() {
                self.buffer.resize(self.buffer.len() * 2, 0);
            }
        }
        match stream.read(&mut self.buffer[self.end..])? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => {
                self.end += count;
                Ok(self.end == self.buffer.len())
            }
        }
    }

    /// Whether the buffer starts with a reply, or a part of one, and not with a message.
    pub(super) fn has_reply(&self) -> bool {
        let bytes = &self.buffer[self.start..self.end];
        let may_begin = |start: &&[u8]| std::iter::zip(*start, bytes).all(|(a, b)| a == b);
        bytes.first().is_some_and(|&first| first != b'>') && !ARRAY_MESSAGES.iter().any(may_begin)
    }

    /// Takes the next reply if it is a complete string with the suffix `end`, and strips that.
    pub(super) fn next_ending_with(&mut self, end: &[u8]) -> Option<&[u8]> {
        let bytes = &self.buffer[self.start..self.end];
        let (line, rest) = line(bytes).ok()?;
        let length = length(line.strip_prefix(b"$")?).ok()??;
        let behind = rest.get(length + 2..)?.len();
        let text = rest[..length].strip_suffix(end)?;
        self.start = self.end - behind;
        if self.scan.scanned > 0 {
            self.scan = EndScan::default();
        }
        Some(text)
    }

    /// The next whole reply or message. After [`Garbled`], nothing that follows can be read.
    pub fn next_received(&mut self) -> Option<Result<Received, Garbled>> {
        let bytes = &self.buffer[self.start..self.end];
        let is_long = bytes.len() > LONG_REPLY_BYTES;
        let whole = if is_long { self.scan.resume(bytes) } else { Ok(()) };
        match whole.and_then(|()| parse_received(bytes)) {
            Ok((received, rest)) => {
                self.start = self.end - rest.len();
                if is_long {
                    self.scan = EndScan::default();
                }
                Some(Ok(received))
            }
            Err(Stop::Incomplete) => None,
            Err(Stop::Garbled) => Some(Err(Garbled)),
        }
    }
}

/// Scans for the end of a reply that arrives in many reads, visiting each byte only once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct EndScan {
    /// The number of bytes scanned so far.
    scanned: usize,
    /// The number of missing elements of each incomplete list, outermost first.
    open: Vec<usize>,
    parts: usize,
}

impl EndScan {
    /// Continues the scan. Succeeds if the first reply in `bytes` is complete and within the
    /// limits.
    fn resume(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        loop {
            self.next_part(bytes)?;
            if self.scanned > MAX_REPLY_BYTES
                || self.parts > MAX_ELEMENTS
                || self.open.len() > MAX_DEPTH + 1
            {
                return Err(Stop::Garbled);
            }
            if self.open.is_empty() {
                return Ok(());
            }
        }
    }

    fn next_part(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        let (line, rest) = line(&bytes[self.scanned..])?;
        let (&kind, text) = line.split_first().ok_or(Stop::Garbled)?;
        let (mut behind, mut inside) = (rest.len(), 0);
        match kind {
            b'$' | b'=' | b'!' => {
                if let Some(length) = length(text)? {
                    if self.scanned + length > MAX_REPLY_BYTES {
                        return Err(Stop::Garbled);
                    }
                    behind = behind.checked_sub(length + 2).ok_or(Stop::Incomplete)?;
                }
            }
            b'*' | b'~' | b'>' => inside = length(text)?.unwrap_or(0),
            b'%' => inside = length(text)?.unwrap_or(0) * 2,
            // The reply that this attribute is about follows it.
            b'|' => inside = length(text)?.unwrap_or(0) * 2 + 1,
            _ => {}
        }
        self.scanned = bytes.len() - behind;
        self.parts += 1;
        if inside > 0 {
            self.open.push(inside);
            return Ok(());
        }
        while let Some(left) = self.open.last_mut() {
            *left -= 1;
            if *left > 0 {
                break;
            }
            self.open.pop();
        }
        Ok(())
    }
}

/// Why parsing has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The rest has not come yet.
    Incomplete,
    Garbled,
}

/// A parsed value, and the remaining input.
type Parsed<'a, T> = Result<(T, &'a [u8]), Stop>;

fn parse_received(bytes: &[u8]) -> Parsed<'_, Received> {
    if bytes.first() == Some(&b'>') {
        let (line, rest) = line(bytes)?;
        let count = length(&line[1..])?.ok_or(Stop::Garbled)?;
        let (parts, rest) = list(rest, count, 0)?;
        return Ok((Received::Push(parts), rest));
    }
    let (reply, rest) = parse_reply(bytes, 0)?;
    Ok((Received::Reply(reply), rest))
}

fn parse_reply(bytes: &[u8], depth: usize) -> Parsed<'_, Reply> {
    let (line, rest) = line(bytes)?;
    let (&kind, text) = line.split_first().ok_or(Stop::Garbled)?;
    let reply = match kind {
        b':' => Reply::Int(number(text)?),
        // Large numbers and fractions stay texts, as we need none of them.
        b'+' | b',' | b'(' => Reply::Text(text.to_vec()),
        b'-' => Reply::Error(ServerError::parse(text)),
        b'_' => Reply::Nil,
        b'#' => Reply::Int(i64::from(text == b"t")),
        b'$' | b'=' | b'!' => {
            let Some(length) = length(text)? else { return Ok((Reply::Nil, rest)) };
            let behind = rest.get(length + 2..).ok_or(Stop::Incomplete)?;
            // A verbatim string begins with its format, such as `txt:`.
            let text = match &rest[..length] {
                text if kind != b'=' => text,
                text if text.iter().position(|&byte| byte == b':') == Some(3) => &text[4..],
                _ => return Err(Stop::Garbled),
            };
            if kind == b'!' {
                return Ok((Reply::Error(ServerError::parse(text)), behind));
            }
            return Ok((Reply::Text(text.to_vec()), behind));
        }
        b'*' | b'~' | b'%' => {
            let Some(count) = length(text)? else { return Ok((Reply::Nil, rest)) };
            let count = if kind == b'%' { count * 2 } else { count };
            let (parts, rest) = list(rest, count, depth)?;
            return Ok((Reply::List(parts), rest));
        }
        // An attribute is optional metadata for the reply that follows. Skip it.
        b'|' => {
            let count = length(text)?.ok_or(Stop::Garbled)?;
            let (_, rest) = list(rest, count * 2, depth)?;
            return parse_reply(rest, depth + 1);
        }
        _ => return Err(Stop::Garbled),
    };
    Ok((reply, rest))
}

fn list(mut bytes: &[u8], count: usize, depth: usize) -> Parsed<'_, Vec<Reply>> {
    if depth >= MAX_DEPTH {
        return Err(Stop::Garbled);
    }
    // Cap the capacity, so that a corrupt count can't exhaust memory.
    let mut parts = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        let (part, rest) = parse_reply(bytes, depth + 1)?;
        parts.push(part);
        bytes = rest;
    }
    Ok((parts, bytes))
}

/// The first line, without its end.
fn line(bytes: &[u8]) -> Parsed<'_, &[u8]> {
    let Some(end) = bytes.iter().position(|&byte| byte == b'\n') else {
        return Err(if bytes.len() > MAX_LINE_BYTES { Stop::Garbled } else { Stop::Incomplete });
    };
    let line = &bytes[..end];
    Ok((line.strip_suffix(b"\r").unwrap_or(line), &bytes[end + 1..]))
}

fn number(digits: &[u8]) -> Result<i64, Stop> {
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or(Stop::Garbled)
}

/// Parses a length; `None` for −1, which means null. The length is limited, as a garbled one would
/// make the client wait for bytes that never come.
fn length(digits: &[u8]) -> Result<Option<usize>, Stop> {
    match number(digits)? {
        -1 => Ok(None),
        length => match usize::try_from(length) {
            Ok(length) if length <= MAX_REPLY_BYTES => Ok(Some(length)),
            _ => Err(Stop::Garbled),
        },
    }
}

/// Converts a reply that the `redis` crate has read, for tests and the model checker.
#[cfg(any(test, feature = "model"))]
impl From<redis::Value> for Reply {
    fn from(value: redis::Value) -> Self {
        use redis::Value;
        let all = |values: Vec<Value>| Self::List(values.into_iter().map(Self::from).collect());
        match value {
            Value::Int(number) => Self::Int(number),
            Value::BulkString(text) => Self::Text(text),
            Value::SimpleString(text) | Value::VerbatimString { text, .. } => {
                Self::Text(text.into_bytes())
            }
            Value::Okay => Self::Text(b"OK".to_vec()),
            Value::Array(values) | Value::Set(values) => all(values),
            Value::Boolean(is_true) => Self::Int(i64::from(is_true)),
            Value::Attribute { data, .. } => Self::from(*data),
            Value::Map(pairs) => all(pairs.into_iter().flat_map(<[Value; 2]>::from).collect()),
            Value::ServerError(error) => {
                let (code, detail) = (error.code().to_owned(), error.details().unwrap_or_default());
                Self::Error(ServerError { code, detail: detail.to_owned() })
            }
            _ => Self::Nil,
        }
    }
}

/// Decodes bytes that arrive `step` at a time. Decoding stops after the first [`Garbled`].
///
/// # Panics
///
/// If `step` is 0.
#[cfg(any(test, feature = "model"))]
pub fn decode(mut text: &[u8], step: usize) -> Vec<Result<Received, Garbled>> {
    let mut decoder = Decoder::default();
    let mut all = Vec::new();
    while !text.is_empty() {
        let (mut piece, rest) = text.split_at(step.min(text.len()));
        while !piece.is_empty() {
            assert!(
                decoder.receive(&mut piece).is_ok(),
                "nothing was read, although there is more"
            );
        }
        text = rest;
        while let Some(next) = decoder.next_received() {
            let garbled = next.is_err();
            all.push(next);
            if garbled {
                return all;
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn long() -> Vec<u8> {
        let mut text = b"*2\r\n$5000\r\n".to_vec();
        text.extend([b'x'; 5000]);
        text.extend(b"\r\n:7\r\n");
        text
    }

    #[test]
    fn replies_decode_as_in_the_redis_crate_however_they_are_split() {
        let long = long();
        let texts: [&[u8]; 15] = [
            b"_\r\n",
            b"=9\r\ntxt:a:1\r\n\r\n",
            b"*2\r\n_\r\n:1\r\n",
            b"%2\r\n$5\r\nproto\r\n:3\r\n$7\r\nmodules\r\n*0\r\n",
            b"+OK\r\n",
            b"+PONG\r\n",
            b":-2\r\n",
            b"$-1\r\n",
            b"*-1\r\n",
            b"*0\r\n",
            b"$0\r\n\r\n",
            b"$4\r\na\r\nb\r\n",
            b"*3\r\n$4\r\nheld\r\n$2\r\n17\r\n:10000\r\n",
            b"-NOSCRIPT No matching script.\r\n",
            &long,
        ];
        for text in texts {
            let expected = Received::Reply(redis::parse_redis_value(text).unwrap().into());
            for step in [1, 2, 3, 7, 10_000] {
                let found = decode(&[text, text].concat(), step);
                assert_eq!(found, [Ok(expected.clone()), Ok(expected.clone())]);
            }
        }
    }

    #[test]
    fn a_verbatim_string_needs_a_format_of_three_bytes() {
        for text in ["=3\r\ntxt\r\n", "=5\r\ntxt a\r\n", "=4\r\ntx:a\r\n", "=5\r\nt:t:a\r\n"] {
            assert_eq!(decode(text.as_bytes(), 100), [Err(Garbled)], "{text:?}");
        }
    }

    #[test]
    fn a_push_is_not_a_reply() {
        let text = b">3\r\n$7\r\nmessage\r\n$6\r\nfl:c:a\r\n$3\r\nG a\r\n:1\r\n";
        let parts = ["message", "fl:c:a", "G a"].map(|part| Reply::Text(part.into()));
        let expected = [Received::Push(parts.into()), Received::Reply(Reply::Int(1))];
        for step in [1, 5, 100] {
            assert_eq!(decode(text, step), expected.clone().map(Ok));
        }
    }

    #[test]
    fn the_start_of_an_array_message_is_not_a_reply() {
        let has_reply = |mut bytes: &[u8]| {
            let mut decoder = Decoder::default();
            decoder.receive(&mut bytes).unwrap();
            decoder.has_reply()
        };
        let message = b"*3\r\n$7\r\nmessage\r\n$6\r\nfl:c:a\r\n$3\r\nG a\r\n";
        assert!((1..message.len()).all(|cut| !has_reply(&message[..cut])));
        assert!(has_reply(b"*3\r\n$4\r\nheld") && has_reply(b":1"));
    }

    #[test]
    fn garbage_is_an_error_and_incomplete_input_is_not() {
        let deep = b"*1\r\n".repeat(100);
        let garbage: [&[u8]; 8] = [
            b"\r\n",
            b"hello\r\n",
            b":x\r\n",
            b"$-7\r\n",
            b"*-2\r\n",
            b"$999999999999\r\n",
            b"*1\r\n>1\r\n:1\r\n",
            &deep,
        ];
        for text in garbage {
            assert_eq!(decode(text, 100), [Err(Garbled)], "{text:?}");
        }
        for text in [&b""[..], b"$5\r\nab", b"*2\r\n:1\r\n", b"+OK"] {
            assert_eq!(decode(text, 100), [], "{text:?}");
        }
    }

    /// Feeds `first`, and then `then` repeatedly. Returns how many bytes the decoder took until it
    /// failed.
    fn endless(first: &str, then: &str) -> usize {
        let mut decoder = Decoder::default();
        let then = then.repeat((4096 / then.len()).max(1));
        let (mut text, mut count) = (first.as_bytes(), 0);
        loop {
            while !text.is_empty() {
                let before = text.len();
                decoder.receive(&mut text).unwrap();
                count += before - text.len();
                match decoder.next_received() {
                    None | Some(Ok(Received::Push(_))) => {}
                    Some(Err(Garbled)) => return count,
                    Some(Ok(reply)) => panic!("{reply:?}"),
                }
            }
            text = then.as_bytes();
        }
    }

    #[test]
    fn endless_input_is_refused() {
        for kind in ["+", "-", ":", "$", "*2\r\n+", ">2\r\n+"] {
            assert!(endless(kind, "1") <= MAX_LINE_BYTES + 8192, "{kind:?}");
        }
        assert!(endless("", "*1\r\n") < 8192);
        assert!(endless("", "|1\r\n") < 8192);
        assert!(endless("*9999999\r\n", ":1\r\n") <= 4 * MAX_ELEMENTS + 8192);
        let text = format!("${}\r\n{}\r\n", 1 << 20, "x".repeat(1 << 20));
        assert!(endless("*9999\r\n", &text) <= MAX_REPLY_BYTES + (4 << 20));
    }

    #[test]
    fn a_long_reply_in_many_reads_is_parsed_once() {
        // The reply imitates a slot map with 16,384 ranges.
        let server = "*4\r\n$8\r\n10.0.0.1\r\n:6379\r\n$40\r\n0123456789012345678901234567890123456789\r\n*0\r\n";
        let range = format!("*5\r\n:1\r\n:1\r\n{}", server.repeat(3));
        let text = format!("*16384\r\n{}+OK\r\n", range.repeat(16_384));
        let begun = std::time::Instant::now();
        // With reads this small, parsing from the start after each would take many minutes.
        let found = decode(text.as_bytes(), 512);
        assert!(begun.elapsed() < crate::HANG_LIMIT, "{:?}", begun.elapsed());
        let [Ok(Received::Reply(Reply::List(ranges))), Ok(Received::Reply(Reply::Text(ok)))] =
            &found[..]
        else {
            panic!("{} answers", found.len())
        };
        assert_eq!((ranges.len(), &ok[..]), (16_384, &b"OK"[..]));
    }

    #[test]
    fn attributes_are_skipped_and_resp3_types_are_converted() {
        let expected = [Ok(Received::Reply(Reply::Int(7)))];
        assert_eq!(decode(b"|1\r\n+ttl\r\n:3600\r\n:7\r\n", 3), expected);
        assert_eq!(decode(b"~1\r\n#t\r\n", 3), decode(b"*1\r\n:1\r\n", 3));
    }

    #[test]
    fn an_error_is_cut_short_and_shows_no_control_characters() {
        let text = format!("-ERR \u{1b}[31m{}\r\n", "x".repeat(60_000));
        let [Ok(Received::Reply(Reply::Error(error)))] = &decode(text.as_bytes(), 9999)[..] else {
            panic!("no error")
        };
        assert!(error.detail.starts_with(" [31mxxx") && error.detail.len() < 510, "{error}");
    }
}
