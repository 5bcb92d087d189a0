//! The text by which a lease passes to another process (`protocol/redis/README.md`, "Passing a
//! lease").

use std::fmt::Write;

use crate::base::error::{Error, LossReason, Result};
use crate::base::options::MAX_NAME_BYTES;
use crate::base::token::Token;

/// The lease that an adoption takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Predecessor {
    pub(crate) token: Token,
    /// Tells the lease from a later grant to its token, which a delayed request can cause.
    pub(crate) fence: u64,
}

/// A lease that its holder has left on the server for another process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Detached {
    pub(crate) lease: Predecessor,
    pub(crate) prefix: String,
    pub(crate) name: String,
}

impl Detached {
    /// Returns `TOKEN.FENCE.PREFIX.NAME.CHECKSUM`. Prefix and name are in hex, so that the text is
    /// safe in a URL, a shell and JSON.
    pub(crate) fn to_text(&self) -> String {
        let mut text = format!("{}.{}", self.lease.token.reveal(), self.lease.fence);
        for part in [&self.prefix, &self.name] {
            text.push('.');
            for byte in part.bytes() {
                // Writing to a `String` can't fail.
                let _ = write!(text, "{byte:02x}");
            }
        }
        format!("{text}.{}", checksum(&text))
    }

    /// Parses a text, and ignores white space around it. The error never quotes the text.
    pub(crate) fn parse(text: &[u8]) -> Result<Self> {
        let parse = || {
            let (body, sum) = std::str::from_utf8(text.trim_ascii()).ok()?.rsplit_once('.')?;
            let mut parts = (sum == checksum(body)).then(|| body.split('.'))?;
            let token = Token::parse(parts.next()?.as_bytes())?;
            let lease = Predecessor { token, fence: parts.next()?.parse().ok()? };
            let (prefix, name) = (from_hex(parts.next()?)?, from_hex(parts.next()?)?);
            (parts.next().is_none() && !name.is_empty()).then_some(Self { lease, prefix, name })
        };
        parse().ok_or_else(|| {
            Error::invalid(
                "the text to adopt is not one that detach has returned",
                "pass the result of lease.detach() whole and unchanged",
            )
        })
    }

    /// Fails unless the lease is one of this lock.
    pub(crate) fn check_lock(&self, prefix: &str, name: &str) -> Result<()> {
        if self.prefix != prefix {
            return Err(Error::invalid(
                format!("the lease has the prefix {:?}, and this client {prefix:?}", self.prefix),
                "adopt it with a client that has the same prefix",
            ));
        }
        if self.name != name {
            return Err(Error::invalid(
                format!("the text is that of a lease on {:?}", self.name),
                "adopt it with that lock, or by client.adopt",
            ));
        }
        Ok(())
    }
}

/// Without a checksum, a damaged text would look like one that was adopted before, and its job would
/// be skipped.
fn checksum(body: &str) -> String {
    let mut digits = sha1_smol::Sha1::from(body).digest().to_string();
    digits.truncate(8);
    digits
}

fn from_hex(hex: &str) -> Option<String> {
    let (pairs, []) = hex.as_bytes().as_chunks() else { return None };
    let byte = |&[high, low]: &[u8; 2]| {
        u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
    };
    if pairs.len() > MAX_NAME_BYTES {
        return None;
    }
    String::from_utf8(pairs.iter().map(byte).collect::<Option<_>>()?).ok()
}

/// Returns the name of the lock whose lease a text of `detach` stands for.
///
/// # Errors
///
/// `InvalidArgument` for any other text.
pub fn detached_name(text: &str) -> Result<String> {
    Detached::parse(text.as_bytes()).map(|detached| detached.name)
}

/// The error of an adoption that did not find its lease.
pub(crate) fn not_adoptable() -> Error {
    Error::lost(LossReason::Refused)
        .with_message("the detached lease has ended, or was adopted before".to_owned())
        .advise(
            "acquire the lock, and check whether the job is done, as an earlier worker may have \
             failed; if jobs wait longer than keep, detach with a longer keep",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detached(prefix: &str, name: &str) -> Detached {
        let lease = Predecessor { token: Token::from_bits(7), fence: 1 << 52 };
        Detached { lease, prefix: prefix.to_owned(), name: name.to_owned() }
    }

    #[test]
    fn a_failed_adoption_does_not_count_the_job_as_done() {
        assert!(not_adoptable().to_string().contains("check whether the job is done"));
    }

    #[test]
    fn any_name_survives_the_text() {
        for (prefix, name) in [("", "a"), ("a.b:", "ü. \0\n'$"), ("", &"x".repeat(512))] {
            let text = detached(prefix, name).to_text();
            assert!(
                text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
            );
            let parsed = Detached::parse(format!(" {text}\r\n").as_bytes());
            assert_eq!(parsed, Ok(detached(prefix, name)));
        }
    }

    #[test]
    fn a_damaged_text_is_refused_and_not_shown() {
        let text = detached("p", "name").to_text();
        let mut others = vec![format!("{text}.00")];
        for (at, digit) in text.char_indices() {
            let (before, after) = (&text[..at], &text[at + 1..]);
            let other = if digit == '1' { '2' } else { '1' };
            others.extend([format!("{before}{after}"), format!("{before}{other}{after}")]);
        }
        let truncated = (0..text.len()).map(|length| &text[..length]);
        for damaged in truncated.chain(others.iter().map(String::as_str)) {
            let error = detached_name(damaged).unwrap_err().to_string();
            assert!(error.contains("detach") && !error.contains("fl1-"), "{error}");
        }
    }
}
