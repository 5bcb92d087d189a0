//! Parses the commands that clients write, and encodes the replies.

use std::fmt;

use redis::Value;

/// The words of a command.
pub(super) type Words = Vec<Vec<u8>>;

/// A server's reply, or a message that it pushes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Nil,
    Int(i64),
    Text(Vec<u8>),
    Status(String),
    Error(String),
    List(Vec<Self>),
    /// Keys and values in turn.
    Map(Vec<Self>),
    Push(Vec<Self>),
}

/// Removes the first command from the input, if it is complete.
pub(super) fn take_command(input: &mut Vec<u8>) -> Option<Words> {
    let mut rest = &input[..];
    let mut words = Vec::new();
    for _ in 0..take_number(&mut rest)? {
        let length = take_number(&mut rest)?;
        words.push(rest.get(..length)?.to_vec());
        rest = rest.get(length + 2..)?;
    }
    input.drain(..input.len() - rest.len());
    Some(words)
}

/// Reads a line such as `$12`.
fn take_number(input: &mut &[u8]) -> Option<usize> {
    let end = input.iter().position(|&byte| byte == b'\n')?;
    let line = &input[..end];
    *input = &input[end + 1..];
    match line {
        [b'*' | b'$', digits @ .., b'\r'] => Some(number(digits)),
        _ => panic!("a client has sent the line {}", line.escape_ascii()),
    }
}

pub(super) fn number(word: &[u8]) -> usize {
    match std::str::from_utf8(word).ok().and_then(|digits| digits.parse().ok()) {
        Some(number) => number,
        None => panic!("a client has sent {} for a number", word.escape_ascii()),
    }
}

impl Reply {
    pub(super) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(super) fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(text.as_ref().to_vec())
    }

    pub(super) fn error(text: &str) -> Self {
        Self::Error(text.to_owned())
    }

    pub(super) fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(super) fn encode(&self, is_resp3: bool, out: &mut Vec<u8>) {
        let mut line = |text: fmt::Arguments<'_>| out.extend(format!("{text}\r\n").bytes());
        match self {
            Self::Nil if is_resp3 => line(format_args!("_")),
            Self::Nil => line(format_args!("$-1")),
            Self::Int(number) => line(format_args!(":{number}")),
            Self::Status(text) => line(format_args!("+{text}")),
            Self::Error(text) => line(format_args!("-{text}")),
            Self::Text(text) => {
                line(format_args!("${}", text.len()));
                out.extend(text.iter().chain(b"\r\n"));
            }
            Self::List(parts) | Self::Map(parts) | Self::Push(parts) => {
                match self {
                    Self::Map(_) if is_resp3 => line(format_args!("%{}", parts.len() / 2)),
                    Self::Push(_) if is_resp3 => line(format_args!(">{}", parts.len())),
                    _ => line(format_args!("*{}", parts.len())),
                }
                for part in parts {
                    part.encode(is_resp3, out);
                }
            }
        }
    }
}

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        match value {
            Value::Nil => Self::Nil,
            Value::Int(number) => Self::Int(number),
            Value::BulkString(text) => Self::Text(text),
            Value::Okay => Self::ok(),
            Value::SimpleString(text) => Self::Status(text),
            Value::Array(parts) => Self::List(parts.into_iter().map(Self::from).collect()),
            Value::ServerError(error) => {
                Self::Error(format!("{} {}", error.code(), error.details().unwrap_or_default()))
            }
            other => panic!("a script has returned {other:?}"),
        }
    }
}

/// Shortens the random parts of a word, so that a timeline's line stays readable.
pub(super) fn abbreviate(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(word);
    let parts = text.split(' ').map(|part| match part.char_indices().nth(26) {
        _ if part.starts_with("fl1-") => part.chars().take(8).collect(),
        Some((end, _)) => format!("{}…", part[..end].escape_debug()),
        None => part.escape_debug().to_string(),
    });
    parts.collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Int(number) => number.fmt(f),
            Self::Text(text) => f.write_str(&abbreviate(text)),
            Self::Status(text) | Self::Error(text) => f.write_str(text),
            Self::List(parts) | Self::Map(parts) | Self::Push(parts) => {
                let parts: Vec<_> = parts.iter().map(Self::to_string).collect();
                write!(f, "[{}]", parts.join(" "))
            }
        }
    }
}
