//! The server's side of PostgreSQL's protocol 3.0.

use fencelock::model::postgres::Row;

use super::database::Pid;

const TLS_REQUEST: u32 = 80_877_103;
const VERSION_3: u32 = 3 << 16;

/// A message from a client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Tls,
    Startup,
    Password(String),
    Query(String),
    Parse { name: String, sql: String },
    Bind { statement: String, values: Row },
    Execute,
    Flush,
    Sync,
    Terminate,
}

/// An error's SQLSTATE and text.
#[derive(Clone, Copy, Debug)]
pub(super) struct Error(pub(super) &'static str, pub(super) &'static str);

/// Removes the first message from the input, if it is complete.
pub(super) fn take_request(input: &mut Vec<u8>) -> Option<Request> {
    // The messages before the login have no type, and begin with the high byte of their length.
    let kind = *input.first()?;
    let start = usize::from(kind != 0);
    let end = start + u32::from_be_bytes(*input[start..].first_chunk()?) as usize;
    let mut body = Reader(input.get(start + 4..end)?);
    let request = match kind {
        0 => match body.u32() {
            TLS_REQUEST => Request::Tls,
            VERSION_3 => Request::Startup,
            code => panic!("the fake PostgreSQL lacks the start-up code {code}"),
        },
        b'p' => Request::Password(body.string()),
        b'Q' => Request::Query(body.string()),
        b'P' => Request::Parse { name: body.string(), sql: body.string() },
        b'B' => {
            let (portal, statement, formats) = (body.string(), body.string(), body.u16());
            assert!(portal.is_empty() && formats == 0, "the fake PostgreSQL binds only text");
            Request::Bind { statement, values: (0..body.u16()).map(|_| body.value()).collect() }
        }
        b'E' => Request::Execute,
        b'H' => Request::Flush,
        b'S' => Request::Sync,
        b'X' => Request::Terminate,
        _ => panic!("the fake PostgreSQL lacks the message {}", char::from(kind)),
    };
    input.drain(..end);
    Some(request)
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn bytes(&mut self, count: usize) -> &[u8] {
        self.0.split_off(..count).unwrap_or_else(|| panic!("a client's message is too short"))
    }

    fn u16(&mut self) -> u16 {
        self.bytes(2).iter().fold(0, |number, &byte| number << 8 | u16::from(byte))
    }

    fn u32(&mut self) -> u32 {
        u32::from(self.u16()) << 16 | u32::from(self.u16())
    }

    fn string(&mut self) -> String {
        let length = self.0.iter().position(|&byte| byte == 0).unwrap_or(self.0.len());
        String::from_utf8_lossy(&self.bytes(length + 1)[..length]).into_owned()
    }

    fn value(&mut self) -> Option<String> {
        let length = Some(self.u32()).filter(|&length| length != u32::MAX)?;
        Some(String::from_utf8_lossy(self.bytes(length as usize)).into_owned())
    }
}

/// Messages for a client. There are no parameter reports and no descriptions of rows, as the
/// client ignores them.
#[derive(Debug, Default)]
pub(super) struct Output(pub(super) Vec<u8>);

impl Output {
    /// Requests the password in plain text.
    pub(super) fn request_password(&mut self) {
        self.message(b'R', &[&3_u32.to_be_bytes()]);
    }

    /// Accepts a login.
    pub(super) fn welcome(&mut self, pid: Pid) {
        self.message(b'R', &[&[0; 4]]);
        self.message(b'K', &[&pid.to_be_bytes(), &[0; 4]]);
        self.ready();
    }

    pub(super) fn ready(&mut self) {
        self.message(b'Z', &[b"I"]);
    }

    pub(super) fn parsed(&mut self) {
        self.message(b'1', &[]);
    }

    pub(super) fn bound(&mut self) {
        self.message(b'2', &[]);
    }

    pub(super) fn complete(&mut self, tag: &str) {
        self.message(b'C', &[tag.as_bytes(), b"\0"]);
    }

    /// Writes the result of a `SELECT`.
    pub(super) fn rows(&mut self, rows: &[Row]) {
        for row in rows {
            let mut body = length(row.len())[2..].to_vec();
            for value in row {
                body.extend(value.as_ref().map_or([0xFF; 4], |text| length(text.len())));
                body.extend(value.iter().flat_map(|text| text.bytes()));
            }
            self.message(b'D', &[&body]);
        }
        self.complete(&format!("SELECT {}", rows.len()));
    }

    pub(super) fn notification(&mut self, sender: Pid, channel: &str, text: &str) {
        self.message(b'A', &[&sender.to_be_bytes(), format!("{channel}\0{text}\0").as_bytes()]);
    }

    pub(super) fn error(&mut self, severity: &str, Error(code, text): Error) {
        self.message(b'E', &[format!("S{severity}\0C{code}\0M{text}\0\0").as_bytes()]);
    }

    fn message(&mut self, kind: u8, parts: &[&[u8]]) {
        let body = parts.concat();
        self.0.push(kind);
        self.0.extend(length(4 + body.len()));
        self.0.extend(body);
    }
}

fn length(count: usize) -> [u8; 4] {
    u32::try_from(count).unwrap_or(u32::MAX).to_be_bytes()
}
