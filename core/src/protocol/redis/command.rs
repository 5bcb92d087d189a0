//! A Redis command, encoded as a RESP array of strings.

use std::fmt;

/// A command with its arguments. It is a single buffer, as one is built for each request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Command {
    /// Each argument as `$LENGTH\r\nTEXT\r\n`, the command's name first.
    packed: Vec<u8>,
    count: usize,
}

/// Shows only the command's name: an argument may be a password or an owner token.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = String::from_utf8_lossy(self.args().next().unwrap_or_default());
        write!(f, "{name} with {} arguments", self.count.saturating_sub(1))
    }
}

impl Command {
    /// Starts a command with this name.
    pub fn new(name: &str) -> Self {
        Self::with_capacity(name, 64)
    }

    /// Starts a command with this name, and with capacity for this many bytes.
    pub(super) fn with_capacity(name: &str, bytes: usize) -> Self {
        let mut command = Self { packed: Vec::with_capacity(bytes), count: 0 };
        command.arg(name);
        command
    }

    /// Adds an argument.
    pub fn arg(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        let text = text.as_ref();
        self.count += 1;
        put_line(&mut self.packed, b'$', text.len());
        self.packed.extend_from_slice(text);
        self.packed.extend_from_slice(b"\r\n");
        self
    }

    /// Adds one argument that consists of these parts.
    pub(super) fn joined_arg(&mut self, parts: &[&str]) {
        self.count += 1;
        put_line(&mut self.packed, b'$', parts.iter().map(|part| part.len()).sum());
        for part in parts {
            self.packed.extend_from_slice(part.as_bytes());
        }
        self.packed.extend_from_slice(b"\r\n");
    }

    /// Adds an argument for each of the `letters`: the parts, with that letter as their last byte.
    pub(super) fn args_ending_in(&mut self, parts: &[&str], letters: &[u8]) {
        let (start, mut first) = (self.packed.len(), None);
        for &letter in letters {
            if let Some(end) = first {
                self.count += 1;
                self.packed.extend_from_within(start..end);
            } else {
                self.joined_arg(parts);
                first = Some(self.packed.len());
            }
            let last = self.packed.len() - "?\r\n".len();
            self.packed[last] = letter;
        }
    }

    /// Adds a number as an argument.
    pub(crate) fn number(&mut self, number: u64) -> &mut Self {
        self.arg(itoa::Buffer::new().format(number))
    }

    /// Adds an argument that is already encoded.
    pub(super) fn packed_arg(&mut self, packed: &[u8]) {
        self.count += 1;
        self.packed.extend_from_slice(packed);
    }

    /// Replaces the hash of an `EVALSHA`.
    pub(super) fn replace_hash(&mut self, sha1: &str) {
        const START: usize = "$7\r\nEVALSHA\r\n$40\r\n".len();
        self.packed[START..START + sha1.len()].copy_from_slice(sha1.as_bytes());
    }

    /// The command's name and its arguments.
    pub(super) fn args(&self) -> impl Iterator<Item = &[u8]> {
        self.packed_args().filter_map(|packed| {
            let line = packed.iter().position(|&byte| byte == b'\n')?;
            packed.get(line + 1..packed.len() - 2)
        })
    }

    /// The command's name and its arguments, each with its length before it.
    pub(super) fn packed_args(&self) -> PackedArgs<'_> {
        PackedArgs { rest: &self.packed }
    }

    /// Appends the command to the bytes that are to be sent.
    pub(crate) fn write(&self, unsent: &mut Vec<u8>) {
        unsent.reserve(self.packed.len() + 16);
        put_line(unsent, b'*', self.count);
        unsent.extend_from_slice(&self.packed);
    }
}

/// An iterator over encoded arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PackedArgs<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for PackedArgs<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (mut length, mut digits) = (0, 0);
        for digit in self.rest.get(1..)?.iter().take_while(|byte| byte.is_ascii_digit()) {
            (length, digits) = (length * 10 + usize::from(digit - b'0'), digits + 1);
        }
        let (arg, rest) = self.rest.split_at_checked("$\r\n\r\n".len() + digits + length)?;
        self.rest = rest;
        Some(arg)
    }
}

/// Writes a length header. Almost all lengths are below 100, so those have a fast path.
#[inline]
fn put_line(bytes: &mut Vec<u8>, kind: u8, number: usize) {
    let digit = |number: usize| b"0123456789"[number % 10];
    match number {
        0..10 => bytes.extend_from_slice(&[kind, digit(number), b'\r', b'\n']),
        10..100 => {
            bytes.extend_from_slice(&[kind, digit(number / 10), digit(number), b'\r', b'\n']);
        }
        _ => {
            bytes.push(kind);
            bytes.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
            bytes.extend_from_slice(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_encoded_like_the_redis_crates_and_round_trips() {
        let args: [&[u8]; 4] = [b"", b"a\r\n$1\r\nb", &[0, 255], &[b'x'; 1000]];
        let (mut ours, mut theirs) = (Command::new("EVAL"), redis::cmd("EVAL"));
        for arg in args {
            ours.arg(arg);
            theirs.arg(arg);
        }
        ours.number(0).number(u64::MAX);
        theirs.arg(0).arg(u64::MAX);
        let mut sent = b"before".to_vec();
        ours.write(&mut sent);
        assert_eq!(sent, [b"before", &theirs.get_packed_command()[..]].concat());
        let read: Vec<&[u8]> = ours.args().collect();
        assert_eq!(read[0], b"EVAL");
        assert_eq!(read[1..5], args);
        assert_eq!(read[5..], [&b"0"[..], b"18446744073709551615"]);
    }

    #[test]
    fn debug_output_hides_the_arguments() {
        assert_eq!(format!("{:?}", Command::new("AUTH").arg("secret")), "AUTH with 1 arguments");
    }
}
