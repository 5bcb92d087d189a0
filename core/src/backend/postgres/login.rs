//! Connects to one server, agrees on TLS, and logs in.

use std::sync::atomic::Ordering::Relaxed;

use md5::{Digest, Md5};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::connection::{Connection, garbled};
use super::database::{Database, Server, TRUST};
use super::refusal;
use super::scram::{Channel, Scram};
use super::wire::{Message, TLS_REQUEST};
use crate::backend::net::tcp::{open_tcp, reached};
use crate::backend::net::{Stream, tls, unix};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::url::{Binding, CertMode, SslMode};

const EXPIRED: &str = "this password worked before: if it is a short-lived token or is rotated, \
    keep it fresh in a file, and name that as password_file";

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
        #[cfg(unix)]
        check_peer(database, server, &socket)?;
        return log_in(database, server, Stream::new(socket), None).await;
    }
    let host = server.address.map_or_else(|| server.host.0.clone(), |address| address.to_string());
    let (mut socket, _) = open_tcp(server, &host, server.host.1, deadline).await?;
    let Some(settings) = &server.tls else {
        return log_in(database, server, Stream::new(socket), None).await;
    };
    // Only one byte is read: more would be plain text that passes for encrypted.
    let offer = async {
        if database.url.is_direct {
            return Ok(b'S');
        }
        socket.write_all(&TLS_REQUEST).await.and(socket.read_u8().await)
    };
    match reached(server, deadline, offer).await? {
        b'S' => {}
        b'N' if database.ssl_mode == SslMode::Prefer => {
            return log_in(database, server, Stream::new(socket), None).await;
        }
        b'N' => {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("{server} does not speak TLS, which sslmode or a TLS option asks for"),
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
                Ok(logged_in) => {
                    server.has_fallen_back.store(false, Relaxed);
                    return Ok(logged_in);
                }
                Err(error) => (error.clone(), refusal::is_of_rules(&error)),
            }
        }
        Err(error) => (error, true),
    };
    if !may_go_plain || database.ssl_mode != SslMode::Prefer {
        return Err(failure);
    }
    let (socket, _) = open_tcp(server, &host, server.host.1, deadline).await?;
    if !server.has_fallen_back.swap(true, Relaxed) {
        tracing::warn!(
            target: TRUST,
            "connecting to {server} without encryption, which sslmode=require would forbid: {}",
            failure.what()
        );
    }
    let plain = log_in(database, server, Stream::new(socket), None).await;
    plain.map_err(|error| if refusal::is_of_rules(&error) { failure } else { error })
}

/// Checks that the server behind a socket runs as the user that `requirepeer` names.
#[cfg(unix)]
fn check_peer(database: &Database, server: &Server, socket: &tokio::net::UnixStream) -> Result<()> {
    let Some(wanted) = &database.url.peer else { return Ok(()) };
    let found = socket.peer_cred().ok();
    let found = found.and_then(|peer| crate::process::system::user_name(peer.uid()));
    if found.as_ref() == Some(wanted) {
        return Ok(());
    }
    let found = found.as_deref().unwrap_or("an unknown user");
    Err(Error::new(
        ErrorKind::Denied,
        format!("{server} runs as {found}, but requirepeer (PGREQUIREPEER) is {wanted:?}"),
        "check that the URL names the right socket",
    ))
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
    let mut login = Login {
        database,
        server,
        certificate,
        scram: None,
        was_challenged: false,
        is_bound: false,
        is_over: false,
    };
    loop {
        match connection.next().await? {
            Message::Login(step, data) => login.step(&mut connection, step, &data)?,
            Message::Process(id) => process = id,
            Message::Error(error) => {
                let refused = refusal::read_at_login(&connection.server, &error);
                // RDS refuses a token through PAM, which has the code of `pg_hba.conf`.
                let may_have_expired = refused.kind() == ErrorKind::Denied
                    && login.was_challenged
                    && !login.is_over
                    && database.url.password.is_some()
                    && database.has_logged_in.load(Relaxed);
                return Err(if may_have_expired { refused.advise(EXPIRED) } else { refused });
            }
            Message::Ready if login.is_over => {
                database.has_logged_in.store(true, Relaxed);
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
    /// Whether the server has asked for the password in any form.
    was_challenged: bool,
    is_bound: bool,
    is_over: bool,
}

impl Login<'_> {
    fn step(&mut self, connection: &mut Connection, step: u32, data: &[u8]) -> Result<()> {
        let password = || self.database.password(self.server);
        let must_bind = self.database.url.binding == Binding::Require;
        self.check_request(step)?;
        self.was_challenged |= step != 0;
        match (step, &mut self.scram) {
            (0 | 3 | 5, None) if must_bind && !self.is_bound => return Err(self.unbound()),
            (0, None) => self.is_over = true,
            (3, None) => connection.output.login(format!("{}\0", password()?).as_bytes()),
            (5, None) => {
                let inner = md5_hex(format!("{}{}", password()?, self.database.user()).as_bytes());
                let outer = md5_hex(&[inner.as_bytes(), data].concat());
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

    /// Refuses a request that `require_auth` or `sslcertmode` forbids, before anything is sent.
    fn check_request(&self, step: u32) -> Result<()> {
        let (url, server) = (&self.database.url, self.server);
        let has_sent_cert = self.certificate.as_ref().is_some_and(tls::Shown::has_sent_ours);
        if step == 0 && url.cert_mode == CertMode::Require && !has_sent_cert {
            return Err(Error::new(
                ErrorKind::Denied,
                format!("{server} took no client certificate, but sslcertmode is require"),
                "give sslcert and sslkey, and set ssl_ca_file at the server",
            ));
        }
        let method = match step {
            0 if !self.was_challenged => "none",
            3 => "password",
            5 => "md5",
            10 => "scram-sha-256",
            _ => return Ok(()),
        };
        if url.methods.allows(method) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Denied,
            format!("{server} uses the login method {method:?}, which require_auth forbids"),
            "check the URL's server and its pg_hba.conf, or change require_auth (PGREQUIREAUTH)",
        ))
    }

    /// Chooses among the mechanisms that the server offers.
    fn channel(&self, mechanisms: &[u8]) -> Result<Channel> {
        let offers =
            |name: &[u8]| mechanisms.split(|&byte| byte == 0).any(|offered| offered == name);
        let binding = self.database.url.binding;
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

fn md5_hex(bytes: &[u8]) -> String {
    format!("{:032x}", u128::from_be_bytes(Md5::digest(bytes).into()))
}
