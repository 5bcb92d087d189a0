//! Connects to one server, agrees on TLS, and logs in.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Connection, garbled};
use super::database::{Database, Server};
use super::scram::{Channel, Scram};
use super::wire::{Message, TLS_REQUEST};
use super::{md5, refusal};
use crate::backend::net::tcp::{open_tcp, reached};
use crate::backend::net::{Stream, tls, unix};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::url::{Binding, SslMode};

/// A connection that is ready for statements.
pub(super) struct LoggedIn {
    pub(super) connection: Connection,
    /// The process id that the server has told at the login.
    pub(super) process: u32,
    pub(super) encrypted: bool,
}

/// Opens a connection. Only connecting minds the deadline: the caller limits the whole.
pub(super) async fn open(
    database: &Database,
    server: &Server,
    deadline: Moment,
) -> Result<LoggedIn> {
    if let Some(path) = server.socket() {
        let socket = reached(server, deadline, unix::connect(&path)).await?;
        return log_in(database, server, Stream::new(socket), None).await;
    }
    let (host, port) = &server.host;
    let (mut socket, _) = open_tcp(server, host, *port, deadline).await?;
    let Some(settings) = &server.tls else {
        return log_in(database, server, Stream::new(socket), None).await;
    };
    // Only one byte is read: more would be plain text that passes for encrypted.
    let offer = async { socket.write_all(&TLS_REQUEST).await.and(socket.read_u8().await) };
    match reached(server, deadline, offer).await? {
        b'S' => {}
        b'N' if database.ssl_mode == SslMode::Prefer => {
            return log_in(database, server, Stream::new(socket), None).await;
        }
        b'N' => {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("{server} does not speak TLS, which the URL or the options ask for"),
                "turn ssl on at the server, or write sslmode=disable",
            ));
        }
        // A server says so if it can't start a process.
        b'E' => return Err(Error::unavailable(format!("{server} refused the connection"))),
        _ => return Err(garbled(&server.to_string())),
    }
    let (failure, may_go_plain) = match tls::upgrade(server, settings, socket).await {
        Ok((stream, certificate)) => {
            match log_in(database, server, stream, Some(certificate)).await {
                Ok(logged_in) => return Ok(logged_in),
                Err(error) => (error.clone(), refusal::is_of_rules(&error)),
            }
        }
        Err(error) => (error, true),
    };
    if !may_go_plain || database.ssl_mode != SslMode::Prefer {
        return Err(failure);
    }
    let (socket, _) = open_tcp(server, host, *port, deadline).await?;
    let plain = log_in(database, server, Stream::new(socket), None).await;
    plain.map_err(|error| if refusal::is_of_rules(&error) { failure } else { error })
}

async fn log_in(
    database: &Database,
    server: &Server,
    stream: Stream,
    certificate: Option<tls::Shown>,
) -> Result<LoggedIn> {
    let mut connection = Connection::new(stream, server.to_string());
    let mut parameters =
        vec![("user", database.user()), ("database", database.name()), ("client_encoding", "UTF8")];
    // There is no default name here: PgBouncer would leave it in the sessions of its pool.
    let name = database.url.application_name.as_deref();
    parameters.extend(name.map(|name| ("application_name", name)));
    // We have no options of our own, as PgBouncer refuses them.
    parameters.extend(database.url.options.as_ref().map(|options| ("options", options.reveal())));
    connection.output.startup(&parameters);
    let (encrypted, mut process) = (certificate.is_some(), 0);
    let mut login =
        Login { database, server, certificate, scram: None, is_bound: false, is_over: false };
    loop {
        match connection.next().await? {
            Message::Login(step, data) => login.step(&mut connection, step, &data)?,
            Message::Process(id) => process = id,
            Message::Error(error) => {
                return Err(refusal::read_at_login(&connection.server, &error));
            }
            Message::Ready if login.is_over => {
                return Ok(LoggedIn { connection, process, encrypted });
            }
            Message::Ready => return Err(garbled(&connection.server)),
            _ => {}
        }
    }
}

/// A login that is under way.
struct Login<'a> {
    database: &'a Database,
    server: &'a Server,
    certificate: Option<tls::Shown>,
    /// It is there until the server has proved that it knows the password, too.
    scram: Option<Scram>,
    is_bound: bool,
    is_over: bool,
}

impl Login<'_> {
    fn step(&mut self, connection: &mut Connection, step: u32, data: &[u8]) -> Result<()> {
        let password = || self.database.password(self.server);
        let must_bind = self.database.binding() == Binding::Require;
        match (step, &mut self.scram) {
            (0 | 3 | 5, None) if must_bind && !self.is_bound => return Err(self.unbound()),
            (0, None) => self.is_over = true,
            (3, None) => connection.output.login(format!("{}\0", password()?).as_bytes()),
            (5, None) => {
                let inner = md5::hex(format!("{}{}", password()?, self.database.user()).as_bytes());
                let outer = md5::hex(&[inner.as_bytes(), data].concat());
                connection.output.login(format!("md5{outer}\0").as_bytes());
            }
            (10, None) => {
                let scram = Scram::new(self.channel(data)?, &password()?)?;
                connection.output.choose_mechanism(scram.mechanism(), &scram.first());
                self.scram = Some(scram);
            }
            (11, Some(scram)) => {
                let proof = scram.prove(data).ok_or_else(|| garbled(&connection.server))?;
                connection.output.login(proof.as_bytes());
            }
            (12, Some(scram)) if scram.is_proved_by(data) => {
                self.is_bound = scram.is_bound();
                self.scram = None;
            }
            (_, Some(_)) => {
                return Err(Error::new(
                    ErrorKind::Denied,
                    format!("{} has not proved that it knows the password", self.server),
                    "check that the URL names the right server",
                ));
            }
            (_, None) => return Err(self.unknown_method()),
        }
        Ok(())
    }

    /// Chooses among the mechanisms that the server offers.
    fn channel(&self, mechanisms: &[u8]) -> Result<Channel> {
        let offers =
            |name: &[u8]| mechanisms.split(|&byte| byte == 0).any(|offered| offered == name);
        let binding = self.database.binding();
        let certificate = self.certificate.as_ref().filter(|_| binding != Binding::Disable);
        match (certificate.and_then(tls::Shown::hash), offers(b"SCRAM-SHA-256-PLUS")) {
            (Some(hash), true) => Ok(Channel::Bound(hash)),
            _ if binding == Binding::Require => Err(self.unbound()),
            _ if !offers(b"SCRAM-SHA-256") => Err(self.unknown_method()),
            (Some(_), false) => Ok(Channel::NotOffered),
            (None, _) => Ok(Channel::Unbound),
        }
    }

    fn unbound(&self) -> Error {
        Error::new(
            ErrorKind::Denied,
            format!("the login at {} can't be bound to its certificate", self.server),
            "use TLS and scram-sha-256, or leave channel_binding=require out",
        )
    }

    fn unknown_method(&self) -> Error {
        Error::new(
            ErrorKind::Unsupported,
            format!(
                "{} wants a login by Kerberos, OAuth or another method that fencelock lacks",
                self.server
            ),
            "let this user log in by scram-sha-256, a certificate, or as a peer (pg_hba.conf)",
        )
    }
}
