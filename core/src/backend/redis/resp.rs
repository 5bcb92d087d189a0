//! Reads RESP2 and RESP3 from the bytes that a Redis has sent. It has no socket.

use std::io::{self, Read};

/// How deep a reply may nest. Those to our requests nest three times.
const DEEPEST: usize = 8;
/// How long a line may be: a status, an error or a number.
const LONGEST_LINE: usize = 64 * 1024;
/// How long an answer may be. The longest are the maps of clusters whose slots lie in 16,384
/// pieces: 10 MB.
const LONGEST: usize = 32 * 1024 * 1024;
/// How many parts an answer may have. Those maps have some 300,000.
const MOST_PARTS: usize = 1 << 20;
/// An answer longer than this is read only once it is whole, and not again with each piece that
/// comes.
const LONG: usize = 16 * 1024;
/// How much of an error is kept: enough for any that servers write, and short enough to be quoted.
const QUOTED: usize = 500;

/// How messages begin that come as arrays, as Kvrocks sends them also in RESP3. No answer to a request
/// of ours begins like this.
const ARRAY_MESSAGES: [&[u8]; 2] = [b"*3\r\n$7\r\nmessage\r\n", b"*3\r\n$8\r\nsmessage\r\n"];

/// A reply, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Reply {
    /// No value.
    Nil,
    /// A number.
    Int(i64),
    /// A text; it may hold any byte.
    Text(Vec<u8>),
    /// A list. Of a map it has the keys and values in turn.
    List(Vec<Reply>),
    /// An error, as the server refused.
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

/// An error that the server answered with, such as `NOSCRIPT No matching script.`
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerError {
    /// The error's first word.
    pub code: String,
    /// The rest of the error's text.
    pub detail: String,
}

impl ServerError {
    fn parse(line: &[u8]) -> Self {
        let line = quoted(line);
        let (code, detail) = line.split_once(' ').unwrap_or((&line, ""));
        Self { code: code.to_owned(), detail: detail.to_owned() }
    }
}

/// A server's text for people: without control characters, and not too long.
pub(super) fn quoted(text: &[u8]) -> String {
    let short = &text[..text.len().min(QUOTED)];
    let mut short = String::from_utf8_lossy(short).replace(char::is_control, " ");
    if text.len() > QUOTED {
        short.push('…');
    }
    short
}

/// A whole reply or message that a server has sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Received {
    /// The answer to a request.
    Reply(Reply),
    /// A message that nobody has asked for, such as one on a channel. Its first part says which
    /// kind it is.
    Push(Vec<Reply>),
}

/// The error of bytes that are not RESP, or nothing that a server would send us.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Garbled;

/// Bytes that were received and are not used yet.
#[derive(Clone, Debug)]
pub struct Decoder {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// How far the end of a long answer was looked for.
    search: Search,
}

/// The first size of the buffer, which has room for most answers.
const FIRST: usize = 1024;

impl Default for Decoder {
    fn default() -> Self {
        Self { buffer: vec![0; FIRST], start: 0, end: 0, search: Search::default() }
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
            if self.buffer.len() > LONG {
                self.buffer = vec![0; FIRST];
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

    /// Whether something has come, or begun to come, that is not a message.
    pub(super) fn has_answer(&self) -> bool {
        let bytes = &self.buffer[self.start..self.end];
        let may_begin = |start: &&[u8]| std::iter::zip(*start, bytes).all(|(a, b)| a == b);
        bytes.first().is_some_and(|&first| first != b'>') && !ARRAY_MESSAGES.iter().any(may_begin)
    }

    /// Takes the next reply if it is a whole text with this end. Returns the text before the end.
    pub(super) fn next_ending_with(&mut self, end: &[u8]) -> Option<&[u8]> {
        let bytes = &self.buffer[self.start..self.end];
        let (line, rest) = line(bytes).ok()?;
        let length = length(line.strip_prefix(b"$")?).ok()??;
        let behind = rest.get(length + 2..)?.len();
        let text = rest[..length].strip_suffix(end)?;
        self.start = self.end - behind;
        if self.search.known > 0 {
            self.search = Search::default();
        }
        Some(text)
    }

    /// The next whole reply or message. After [`Garbled`], nothing that follows can be read.
    pub fn next_received(&mut self) -> Option<Result<Received, Garbled>> {
        let bytes = &self.buffer[self.start..self.end];
        let is_long = bytes.len() > LONG;
        let whole = if is_long { self.search.go_on(bytes) } else { Ok(()) };
        match whole.and_then(|()| received(bytes)) {
            Ok((received, rest)) => {
                self.start = self.end - rest.len();
                if is_long {
                    self.search = Search::default();
                }
                Some(Ok(received))
            }
            Err(Stop::Incomplete) => None,
            Err(Stop::Garbled) => Some(Err(Garbled)),
        }
    }
}

/// Looks for the end of an answer that comes in many pieces. It looks at each byte only once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Search {
    /// How many bytes were looked at.
    known: usize,
    /// How many parts are still to come of each list that is not whole, the outermost first.
    open: Vec<usize>,
    parts: usize,
}

impl Search {
    /// Whether the answer that these bytes begin with is whole, and not too long.
    fn go_on(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        loop {
            self.next_part(bytes)?;
            if self.known > LONGEST || self.parts > MOST_PARTS || self.open.len() > DEEPEST + 1 {
                return Err(Stop::Garbled);
            }
            if self.open.is_empty() {
                return Ok(());
            }
        }
    }

    fn next_part(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        let (line, rest) = line(&bytes[self.known..])?;
        let (&kind, text) = line.split_first().ok_or(Stop::Garbled)?;
        let (mut behind, mut inside) = (rest.len(), 0);
        match kind {
            b'$' | b'=' | b'!' => {
                if let Some(length) = length(text)? {
                    if self.known + length > LONGEST {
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
        self.known = bytes.len() - behind;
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

/// Why there is nothing more to read now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// The rest has not come yet.
    Incomplete,
    Garbled,
}

/// What was read, and the bytes behind it.
type Parsed<'a, T> = Result<(T, &'a [u8]), Stop>;

fn received(bytes: &[u8]) -> Parsed<'_, Received> {
    if bytes.first() == Some(&b'>') {
        let (line, rest) = line(bytes)?;
        let count = length(&line[1..])?.ok_or(Stop::Garbled)?;
        let (parts, rest) = list(rest, count, 0)?;
        return Ok((Received::Push(parts), rest));
    }
    let (reply, rest) = reply(bytes, 0)?;
    Ok((Received::Reply(reply), rest))
}

fn reply(bytes: &[u8], depth: usize) -> Parsed<'_, Reply> {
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
            // A text for people begins with its kind, such as `txt:`.
            let kind_length = if kind == b'=' { 4 } else { 0 };
            let text = rest[..length].get(kind_length..).ok_or(Stop::Garbled)?;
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
        // An attribute says something about the reply behind it, which a client may ignore.
        b'|' => {
            let count = length(text)?.ok_or(Stop::Garbled)?;
            let (_, rest) = list(rest, count * 2, depth)?;
            return reply(rest, depth + 1);
        }
        _ => return Err(Stop::Garbled),
    };
    Ok((reply, rest))
}

fn list(mut bytes: &[u8], count: usize, depth: usize) -> Parsed<'_, Vec<Reply>> {
    if depth >= DEEPEST {
        return Err(Stop::Garbled);
    }
    // A garbled count must not take all memory.
    let mut parts = Vec::with_capacity(count.min(16));
    for _ in 0..count {
        let (part, rest) = reply(bytes, depth + 1)?;
        parts.push(part);
        bytes = rest;
    }
    Ok((parts, bytes))
}

/// The first line, without its end.
fn line(bytes: &[u8]) -> Parsed<'_, &[u8]> {
    let Some(end) = bytes.iter().position(|&byte| byte == b'\n') else {
        return Err(if bytes.len() > LONGEST_LINE { Stop::Garbled } else { Stop::Incomplete });
    };
    let line = &bytes[..end];
    Ok((line.strip_suffix(b"\r").unwrap_or(line), &bytes[end + 1..]))
}

fn number(digits: &[u8]) -> Result<i64, Stop> {
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or(Stop::Garbled)
}

/// A length. It is limited, as a garbled one would make us wait for bytes that never come. `None`
/// for −1, which says that there is nothing.
fn length(digits: &[u8]) -> Result<Option<usize>, Stop> {
    match number(digits)? {
        -1 => Ok(None),
        length => match usize::try_from(length) {
            Ok(length) if length <= LONGEST => Ok(Some(length)),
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

/// Reads a text that arrives `step` bytes at a time. The last result is [`Garbled`] if that has
/// ended it.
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
    fn it_reads_what_the_redis_crate_reads_however_it_is_cut() {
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
    fn a_push_is_no_answer() {
        let text = b">3\r\n$7\r\nmessage\r\n$6\r\nfl:c:a\r\n$3\r\nG a\r\n:1\r\n";
        let parts = ["message", "fl:c:a", "G a"].map(|part| Reply::Text(part.into()));
        let expected = [Received::Push(parts.into()), Received::Reply(Reply::Int(1))];
        for step in [1, 5, 100] {
            assert_eq!(decode(text, step), expected.clone().map(Ok));
        }
    }

    #[test]
    fn the_first_bytes_of_a_message_in_an_array_are_no_answer() {
        let has_answer = |mut bytes: &[u8]| {
            let mut decoder = Decoder::default();
            decoder.receive(&mut bytes).unwrap();
            decoder.has_answer()
        };
        let message = b"*3\r\n$7\r\nmessage\r\n$6\r\nfl:c:a\r\n$3\r\nG a\r\n";
        assert!((1..message.len()).all(|cut| !has_answer(&message[..cut])));
        assert!(has_answer(b"*3\r\n$4\r\nheld") && has_answer(b":1"));
    }

    #[test]
    fn garbage_is_an_error_and_what_is_cut_may_still_come() {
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

    /// Reads what a server repeats without end; how much that was.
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
    fn what_has_no_end_is_refused() {
        for kind in ["+", "-", ":", "$", "*2\r\n+", ">2\r\n+"] {
            assert!(endless(kind, "1") <= LONGEST_LINE + 8192, "{kind:?}");
        }
        assert!(endless("", "*1\r\n") < 8192);
        assert!(endless("", "|1\r\n") < 8192);
        assert!(endless("*9999999\r\n", ":1\r\n") <= 4 * MOST_PARTS + 8192);
        let text = format!("${}\r\n{}\r\n", 1 << 20, "x".repeat(1 << 20));
        assert!(endless("*9999\r\n", &text) <= LONGEST + (4 << 20));
    }

    #[test]
    fn a_long_answer_that_comes_in_many_pieces_is_read_once() {
        // As the map of a cluster whose slots lie in 16,384 pieces.
        let server = "*4\r\n$8\r\n10.0.0.1\r\n:6379\r\n$40\r\n0123456789012345678901234567890123456789\r\n*0\r\n";
        let range = format!("*5\r\n:1\r\n:1\r\n{}", server.repeat(3));
        let text = format!("*16384\r\n{}+OK\r\n", range.repeat(16_384));
        let begun = std::time::Instant::now();
        let found = decode(text.as_bytes(), 4096);
        assert!(begun.elapsed() < std::time::Duration::from_secs(20), "{:?}", begun.elapsed());
        let [Ok(Received::Reply(Reply::List(ranges))), Ok(Received::Reply(Reply::Text(ok)))] =
            &found[..]
        else {
            panic!("{} answers", found.len())
        };
        assert_eq!((ranges.len(), &ok[..]), (16_384, &b"OK"[..]));
    }

    #[test]
    fn what_is_said_about_a_reply_is_passed_over() {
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
