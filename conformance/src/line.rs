//! The drivers' line protocol: `<id> <op> key=value…` in, `<id> ok key=value…` or
//! `<id> err <kind> key=value…` out, in any order, and events `! <event> key=value…`.
//!
//! Values are percent-encoded, so a space always ends a word and a line break always ends a
//! message.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The `key=value` words of a line, decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fields(BTreeMap<String, String>);

impl Fields {
    /// The value of a key, if it is given.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Sets a value.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.0.insert(key.to_owned(), value.to_string());
        self
    }

    /// Returns the value of a required key.
    ///
    /// # Errors
    ///
    /// Fails if the key is missing.
    pub fn text(&self, key: &str) -> Result<&str, String> {
        self.get(key).ok_or_else(|| format!("{key}= is missing"))
    }

    /// Returns the value of a required key as a number.
    ///
    /// # Errors
    ///
    /// Fails if the key is missing or is not a whole number.
    pub fn number(&self, key: &str) -> Result<u64, String> {
        let text = self.text(key)?;
        text.parse().map_err(|_| format!("{key}={text} is not a whole number"))
    }

    /// Returns the value of an optional key as a duration in ms.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a whole number.
    pub fn millis(&self, key: &str) -> Result<Option<Duration>, String> {
        self.get(key).map(|_| self.number(key).map(Duration::from_millis)).transpose()
    }

    fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Result<Self, String> {
        words
            .map(|word| {
                let (key, value) =
                    word.split_once('=').ok_or_else(|| format!("{word:?} is not key=value"))?;
                Ok((key.to_owned(), decode(value)?))
            })
            .collect::<Result<_, String>>()
            .map(Self)
    }
}

impl fmt::Display for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (key, value) in &self.0 {
            write!(f, " {key}={}", encode(value))?;
        }
        Ok(())
    }
}

/// A request from the runner to a driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Identifies the request in its response.
    pub id: u64,
    /// The operation.
    pub op: String,
    /// The operation's arguments.
    pub fields: Fields,
}

impl Request {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Describes what is malformed.
    pub fn parse(line: &str) -> Result<Self, String> {
        let mut words = line.split_whitespace();
        let (id, op) = (words.next(), words.next());
        let id = id.and_then(|id| id.parse().ok()).ok_or("a request begins with a number")?;
        let op = op.ok_or("a request needs an operation")?.to_owned();
        let fields = Fields::parse(words)?;
        Ok(Self { id, op, fields })
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.id, self.op, self.fields)
    }
}

/// An error that a driver reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriverError {
    /// A kind of `errors.toml`, or `usage` for a request that the driver did not understand.
    pub kind: String,
    /// `code`, `message`, `retryable`, `ambiguous` and, for a lost lease, `loss`. A timeout may have
    /// the holder's `label` and `fence`.
    pub fields: Fields,
}

impl DriverError {
    /// Creates the error for a request that the driver can't understand.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self { kind: "usage".to_owned(), fields: Fields::default().with("message", message) }
    }

    /// Returns the error's message.
    pub fn message(&self) -> &str {
        self.fields.get("message").unwrap_or_default()
    }

    /// Returns the reason, if the error is about a lost lease.
    pub fn loss(&self) -> Option<&str> {
        self.fields.get("loss")
    }

    /// Whether a call ended at its timeout without a response from the server.
    pub fn is_unanswered(&self) -> bool {
        self.kind == "unavailable" && self.message().contains("in time")
    }

    /// Asserts that a wait ended at its timeout because the lock was taken.
    #[track_caller]
    pub fn assert_timed_out(&self) {
        assert_eq!(self.kind, "acquire_timeout", "{}", self.message());
    }
}

/// The result of a request.
pub type Response = Result<Fields, DriverError>;

/// A line that a driver writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The response to the request with this id.
    Response(u64, Response),
    /// An unsolicited event, such as `lost`.
    Event(String, Fields),
}

impl Message {
    /// Parses a line.
    ///
    /// # Errors
    ///
    /// Describes what is malformed.
    pub fn parse(line: &str) -> Result<Self, String> {
        let mut words = line.split_whitespace();
        let mut word = || words.next().ok_or("the line is too short");
        let (first, second) = (word()?, word()?);
        if first == "!" {
            return Ok(Self::Event(second.to_owned(), Fields::parse(words)?));
        }
        let id = first.parse().map_err(|_| "the line has no number")?;
        let response = match second {
            "ok" => Ok(Fields::parse(words)?),
            "err" => Err(DriverError { kind: word()?.to_owned(), fields: Fields::parse(words)? }),
            _ => return Err("a response begins with ok or err".to_owned()),
        };
        Ok(Self::Response(id, response))
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Response(id, Ok(fields)) => write!(f, "{id} ok{fields}"),
            Self::Response(id, Err(error)) => write!(f, "{id} err {}{}", error.kind, error.fields),
            Self::Event(event, fields) => write!(f, "! {event}{fields}"),
        }
    }
}

/// Percent-encodes every byte except letters, digits and `-_.:/,+*`.
pub fn encode(value: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b':')
        .remove(b'/')
        .remove(b',')
        .remove(b'+')
        .remove(b'*');
    utf8_percent_encode(value, ESCAPED).to_string()
}

/// Undoes [`encode`].
///
/// # Errors
///
/// Fails if the value is not percent-encoded UTF-8.
pub fn decode(value: &str) -> Result<String, String> {
    let malformed = || format!("{value:?} is not percent-encoded UTF-8");
    let decoded = percent_decode_str(value).decode_utf8().map_err(|_| malformed())?;
    // Each escape shortens the value by two bytes, and the crate leaves a stray `%` as it is.
    if decoded.len() + 2 * value.matches('%').count() != value.len() {
        return Err(malformed());
    }
    Ok(decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_round_trips() {
        let name = "job 7\n=%\u{0}{é}";
        let request = Request {
            id: 3,
            op: "acquire".to_owned(),
            fields: Fields::default().with("name", name).with("ttl", 500),
        };
        let line = request.to_string();
        assert_eq!(line.lines().count(), 1);
        assert_eq!(Request::parse(&line), Ok(request));
    }

    #[test]
    fn responses_and_events_round_trip() {
        let fields = Fields::default().with("fence", 17);
        let error = DriverError {
            kind: "lost".to_owned(),
            fields: Fields::default().with("loss", "expired"),
        };
        for message in [
            Message::Response(1, Ok(fields.clone())),
            Message::Response(2, Ok(Fields::default())),
            Message::Response(3, Err(error)),
            Message::Event("lost".to_owned(), fields),
        ] {
            assert_eq!(Message::parse(&message.to_string()), Ok(message));
        }
    }

    #[test]
    fn malformed_responses_are_rejected() {
        for line in ["", "1", "1 maybe", "x ok", "1 ok fence", "1 ok fence=%4"] {
            assert!(Message::parse(line).is_err(), "{line:?}");
        }
    }
}
