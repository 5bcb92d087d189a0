//! A session for the SQL that a test sends itself. It shares no code with the client under test.

use std::fmt;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use crate::report::HANG_LIMIT;

/// Rows of values as text; `None` is `NULL`.
pub type Rows = Vec<Vec<Option<String>>>;

/// An error from the server, or a broken connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    /// The SQLSTATE; `08006` for a broken connection.
    pub code: String,
    /// The primary message.
    pub message: String,
}

impl fmt::Display for SqlError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} ({})", self.message, self.code)
    }
}

impl std::error::Error for SqlError {}

impl From<io::Error> for SqlError {
    fn from(error: io::Error) -> Self {
        Self { code: "08006".to_owned(), message: error.to_string() }
    }
}

/// One connection. A transaction stays open from `BEGIN` until `COMMIT`, `ROLLBACK` or the drop.
#[derive(Debug)]
pub struct Session {
    stream: BufReader<UnixStream>,
}

impl Session {
    /// Logs in over the Unix socket, which no other test's server can have taken.
    pub(super) fn open(
        dir: &Path,
        port: u16,
        role: &str,
        database: &str,
    ) -> Result<Self, SqlError> {
        let stream = UnixStream::connect(dir.join(format!(".s.PGSQL.{port}")))?;
        stream.set_read_timeout(Some(HANG_LIMIT))?;
        let mut session = Self { stream: BufReader::new(stream) };
        // The first four bytes name version 3.0 of the protocol.
        session.send(b"", &format!("\0\x03\0\0user\0{role}\0database\0{database}\0\0"))?;
        session.read_response()?;
        Ok(session)
    }

    /// Sends one or more statements, and returns the rows of all of them.
    ///
    /// # Errors
    ///
    /// Returns the server's or the socket's error.
    pub fn query(&mut self, sql: &str) -> Result<Rows, SqlError> {
        self.send(b"Q", &format!("{sql}\0"))?;
        self.read_response()
    }

    /// Like [`query`](Self::query), but panics on an error.
    #[track_caller]
    pub fn rows(&mut self, sql: &str) -> Rows {
        match self.query(sql) {
            Ok(rows) => rows,
            Err(error) => panic!("{sql}: {error}"),
        }
    }

    /// Runs statements, discards their rows, and panics on an error.
    #[track_caller]
    pub fn run(&mut self, sql: &str) {
        self.rows(sql);
    }

    /// Runs a query that must return exactly one value other than `NULL`, and returns it.
    #[track_caller]
    pub fn text(&mut self, sql: &str) -> String {
        let rows = self.rows(sql);
        match rows.concat().as_slice() {
            [Some(value)] => value.clone(),
            _ => panic!("{sql}: {rows:?} is not one value"),
        }
    }

    /// Like [`text`](Self::text), for an integer.
    #[track_caller]
    pub fn number(&mut self, sql: &str) -> i64 {
        let text = self.text(sql);
        let Ok(number) = text.parse() else { panic!("{sql}: {text} is no integer") };
        number
    }

    /// Like [`text`](Self::text), for a boolean.
    #[track_caller]
    pub fn truth(&mut self, sql: &str) -> bool {
        match self.text(sql).as_str() {
            "t" => true,
            "f" => false,
            other => panic!("{sql}: {other} is no boolean"),
        }
    }

    /// The id of the server's process for this session.
    pub fn pid(&mut self) -> u32 {
        let pid = self.number("SELECT pg_backend_pid()");
        u32::try_from(pid).unwrap_or_else(|_| panic!("{pid} is no process id"))
    }

    fn send(&mut self, kind: &[u8], body: &str) -> io::Result<()> {
        let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
        self.stream.get_mut().write_all(&[kind, &length.to_be_bytes(), body.as_bytes()].concat())
    }

    /// Reads until the server is ready for the next query.
    fn read_response(&mut self) -> Result<Rows, SqlError> {
        let (mut rows, mut server_error) = (Rows::new(), None);
        loop {
            match self.receive() {
                Ok((b'D', body)) => rows.push(row(&body)?),
                Ok((b'E', body)) => server_error = Some(error(&body)),
                Ok((b'R', body)) if body != [0; 4] => {
                    return Err(io::Error::other("the server does not trust this role").into());
                }
                Ok((b'Z', _)) => return server_error.map_or(Ok(rows), Err),
                Ok(_) => {}
                // The server closes the connection after a fatal error.
                Err(broken) => return Err(server_error.unwrap_or_else(|| broken.into())),
            }
        }
    }

    fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let [kind, length @ ..] = bytes::<5>(&mut self.stream)?;
        let mut body = vec![0; (u32::from_be_bytes(length) as usize).saturating_sub(4)];
        self.stream.read_exact(&mut body)?;
        Ok((kind, body))
    }
}

fn bytes<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn row(mut body: &[u8]) -> io::Result<Vec<Option<String>>> {
    let columns = u16::from_be_bytes(bytes(&mut body)?);
    let value = |_| {
        // A length of -1 stands for NULL.
        let Ok(length) = usize::try_from(i32::from_be_bytes(bytes(&mut body)?)) else {
            return Ok(None);
        };
        let mut value = vec![0; length];
        body.read_exact(&mut value)?;
        Ok(Some(String::from_utf8_lossy(&value).into_owned()))
    };
    (0..columns).map(value).collect()
}

fn error(body: &[u8]) -> SqlError {
    let text = String::from_utf8_lossy(body);
    let field = |kind| text.split('\0').find_map(|field| field.strip_prefix(kind)).unwrap_or("");
    SqlError { code: field('C').to_owned(), message: field('M').to_owned() }
}
