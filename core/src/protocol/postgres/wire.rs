//! The messages of PostgreSQL's protocol 3.0 as bytes. It has no socket.

/// The maximum size of a server's message, in bytes. A page of names has 1 MB at most.
const MAX_MESSAGE_BYTES: usize = 16 * 1024 * 1024;

/// The `SSLRequest` message, to which the server replies with one byte.
pub(super) const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The columns of a row, as text; `None` for null.
pub type Row = Vec<Option<String>>;

/// The server's error for a statement or a login.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerError {
    /// The SQLSTATE.
    pub code: String,
    /// The text, in the server's language.
    pub message: String,
}

/// A message from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// An authentication request: its type code and its payload.
    Login(u32, Vec<u8>),
    /// The id of the backend process, or one that a pooler has invented.
    Process(u32),
    /// A row of the reply.
    Row(Row),
    /// The statement or the login has failed.
    Error(ServerError),
    /// The text of a `NOTIFY`.
    Notification(String),
    /// The server has completed a `BEGIN`.
    Begun,
    /// The server has completed a `COMMIT`.
    Committed,
    /// The reply is complete.
    Ready,
    /// A message that the client ignores.
    Other,
}

/// The error for bytes that are not PostgreSQL's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Garbled;

/// Decodes the first message, and returns it with its length; `None` if it is incomplete.
///
/// # Errors
///
/// If the bytes can't be a message.
pub fn decode(bytes: &[u8]) -> Result<Option<(Message, usize)>, Garbled> {
    let Some((&kind, mut rest)) = bytes.split_first() else { return Ok(None) };
    if !b"123ACDEIKNRSTZnv".contains(&kind) {
        return Err(Garbled);
    }
    let Some(length) = number(&mut rest) else { return Ok(None) };
    let length = (length as usize).checked_sub(4).filter(|&length| length <= MAX_MESSAGE_BYTES);
    let Some(body) = rest.get(..length.ok_or(Garbled)?) else { return Ok(None) };
    Ok(Some((read(kind, body).ok_or(Garbled)?, 5 + body.len())))
}

fn read(kind: u8, mut body: &[u8]) -> Option<Message> {
    Some(match kind {
        b'R' => Message::Login(number(&mut body)?, body.to_vec()),
        b'K' => Message::Process(number(&mut body)?),
        b'D' => {
            let (count, mut body) = body.split_first_chunk()?;
            let mut column = |_| match number(&mut body)? {
                u32::MAX => Some(None),
                length => Some(Some(lossy_string(body.split_off(..length as usize)?))),
            };
            Message::Row((0..u16::from_be_bytes(*count)).map(&mut column).collect::<Option<_>>()?)
        }
        b'E' => {
            let field = |name| {
                let found =
                    body.split(|&byte| byte == 0).find_map(|field| field.strip_prefix(&[name]));
                lossy_string(found.unwrap_or_default())
            };
            Message::Error(ServerError { code: field(b'C'), message: field(b'M') })
        }
        b'A' => {
            Message::Notification(lossy_string(body.get(4..)?.split(|&byte| byte == 0).nth(1)?))
        }
        b'C' if body == b"BEGIN\0" => Message::Begun,
        b'C' if body == b"COMMIT\0" => Message::Committed,
        b'Z' => Message::Ready,
        _ => Message::Other,
    })
}

fn number(bytes: &mut &[u8]) -> Option<u32> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u32::from_be_bytes(*first))
}

fn lossy_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Messages to the server that are not written yet.
#[derive(Debug, Default)]
pub(super) struct Output(pub(super) Vec<u8>);

impl Output {
    /// Writes the startup message, which has no type byte.
    pub(super) fn startup(&mut self, parameters: &[(&str, &str)]) {
        self.message(&[], |out| {
            out.extend([0, 3, 0, 0]);
            for (name, value) in parameters {
                text(out, name);
                text(out, value);
            }
            out.push(0);
        });
    }

    /// Writes a response to an authentication request.
    pub(super) fn login(&mut self, data: &[u8]) {
        self.message(b"p", |out| out.extend(data));
    }

    /// Writes the first response of a SASL login.
    pub(super) fn choose_mechanism(&mut self, mechanism: &str, data: &str) {
        self.message(b"p", |out| {
            text(out, mechanism);
            value(out, Some(data));
        });
    }

    /// Runs statements without parameters in one transaction. They need no [`sync`](Self::sync).
    pub(super) fn query(&mut self, sql: &str) {
        self.message(b"Q", |out| text(out, sql));
    }

    /// Prepares a statement. An unnamed statement lasts until the next one is prepared.
    pub(super) fn parse(&mut self, name: &str, sql: &str) {
        self.message(b"P", |out| {
            text(out, name);
            text(out, sql);
            out.extend([0, 0]);
        });
    }

    /// Runs a prepared statement.
    pub(super) fn execute<'a>(
        &mut self,
        name: &str,
        values: impl Iterator<Item = Option<&'a str>>,
    ) {
        self.message(b"B", |out| {
            out.push(0);
            text(out, name);
            // No formats are given, so all values are text. The number of values follows.
            out.extend([0, 0, 0, 0]);
            let count_at = out.len() - 1;
            for each in values {
                value(out, each);
                out[count_at] += 1;
            }
            out.extend([0, 0]);
        });
        self.message(b"E", |out| out.extend([0; 5]));
    }

    /// Runs a statement without giving it a name in the session.
    pub(super) fn run(&mut self, sql: &str, values: &[&str]) {
        self.parse("", sql);
        self.execute("", values.iter().copied().map(Some));
    }

    /// Has the server send the responses that it has buffered.
    pub(super) fn flush(&mut self) {
        self.message(b"H", |_| {});
    }

    /// Commits everything since the last sync. The server replies with [`Message::Ready`].
    pub(super) fn sync(&mut self) {
        self.message(b"S", |_| {});
    }

    /// Ends the session, so that the server logs no broken connection.
    pub(super) fn terminate(&mut self) {
        self.message(b"X", |_| {});
    }

    fn message(&mut self, kind: &[u8], body: impl FnOnce(&mut Vec<u8>)) {
        self.0.extend(kind);
        let start = self.0.len();
        self.0.extend([0; 4]);
        body(&mut self.0);
        let whole = length(self.0.len() - start);
        self.0[start..start + 4].copy_from_slice(&whole);
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes()
}

fn text(out: &mut Vec<u8>, text: &str) {
    out.extend(text.as_bytes());
    out.push(0);
}

fn value(out: &mut Vec<u8>, value: Option<&str>) {
    out.extend(length(value.map_or(usize::MAX, str::len)));
    out.extend(value.unwrap_or_default().as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_read_only_when_it_is_whole() {
        let row = b"D\0\0\0\x10\0\x02\0\0\0\x02ab\xff\xff\xff\xffZ";
        for cut in 0..row.len() - 1 {
            assert_eq!(decode(&row[..cut]), Ok(None), "{cut}");
        }
        assert_eq!(decode(row), Ok(Some((Message::Row(vec![Some("ab".to_owned()), None]), 17))));
    }

    #[test]
    fn other_servers_and_wrong_lengths_are_garbled() {
        for bytes in [
            &b"-ERR unknown command"[..],
            b"HTTP/1.1 400",
            b"SSH-2.0-OpenSSH",
            b"Z\0\0\0\x03",
            b"D\0\0\0\x0a\0\x01\0\0\0\x09",
        ] {
            assert_eq!(decode(bytes), Err(Garbled), "{bytes:?}");
        }
    }
}
