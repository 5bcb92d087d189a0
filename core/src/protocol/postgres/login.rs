//! Connects to one server, negotiates TLS, and logs in.

use std::sync::atomic::Ordering::Relaxed;

use md5::{Digest, Md5};

use super::connection::{Connection, garbled};
use super::database::{ALPN, Database, Server};
use super::link::LinkContext;
use super::scram::{Channel, Scram};
use super::wire::{Message, TLS_REQUEST};
use super::{channel_binding, errors};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::{TRUST_TARGET, log};
use crate::base::password_origin::PasswordOrigin;
use crate::base::tls::handshake::{self, Cause};
use crate::base::tls::policy::native_only_error;
use crate::base::url::{Binding, CertMode, SslMode};
use crate::protocol::tasks::{Stream, connect};
use crate::protocol::{Failure, Handshake};

const EXPIRED_ADVICE: &str = "this password worked before: if it is a short-lived token or is rotated, \
    give a function as credentials, or keep it fresh in a password_file";

/// A connection that is ready for statements.
pub(super) struct LoggedIn {
    pub(super) connection: Connection,
    /// The backend process id that the server reported at the login.
    pub(super) process: u32,
    pub(super) encrypted: bool,
}

/// Opens a connection. The deadline applies only to connecting; the caller limits the total time.
pub(super) async fn open(
    context: &LinkContext,
    server: &Server,
    deadline: Moment,
) -> Result<LoggedIn> {
    let database = &*context.database;
    let stream = connect(server.dial(deadline)).await?;
    if server.socket().is_some() {
        check_peer(database, server, &stream).await?;
        return log_in(context, server, stream, None).await;
    }
    if database.tls.is_none() {
        return log_in(context, server, stream, None).await;
    }
    let offer = if database.url.is_direct {
        b'S'
    } else {
        stream.write(&TLS_REQUEST);
        stream.read_byte().await.map_err(|failure| failure.into_error(&server.to_string()))?
    };
    match offer {
        b'S' => {}
        b'N' if database.ssl_mode == SslMode::Prefer => {
            return log_in(context, server, stream, None).await;
        }
        b'N' => {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("{server} does not speak TLS, which sslmode or a TLS option asks for"),
                "turn ssl on at the server; write sslmode=disable only on a network that you \
                 trust, as the login and all requests are then unencrypted",
            ));
        }
        // A server sends an error here if it can't start a backend process.
        b'E' => return Err(Error::unavailable(format!("{server} refused the connection"))),
        _ => return Err(garbled(&server.to_string())),
    }
    let (failure, may_go_plain) = match start_tls(database, server, stream).await {
        Ok((stream, tls)) => match log_in(context, server, stream, Some(tls)).await {
            Ok(logged_in) => {
                server.has_fallen_back.store(false, Relaxed);
                return Ok(logged_in);
            }
            Err(error) => (error.clone(), errors::is_hba_refusal(&error)),
        },
        Err(error) => (error, true),
    };
    if !may_go_plain || database.ssl_mode != SslMode::Prefer {
        return Err(failure);
    }
    let stream = connect(server.dial(deadline)).await?;
    if !server.has_fallen_back.swap(true, Relaxed) {
        log!(warn,
            target: TRUST_TARGET,
            "connecting to {server} without encryption, which sslmode=require would forbid: {}",
            failure.what()
        );
    }
    let plain = log_in(context, server, stream, None).await;
    plain.map_err(|error| if errors::is_hba_refusal(&error) { failure } else { error })
}

async fn start_tls(
    database: &Database,
    server: &Server,
    stream: Stream,
) -> Result<(Stream, Handshake)> {
    let not_direct = || {
        Error::new(
            ErrorKind::Unavailable,
            format!("{server} did not accept TLS with sslnegotiation=direct"),
            "write sslnegotiation=postgres, as direct needs PostgreSQL 17",
        )
    };
    let is_direct = database.url.is_direct;
    match stream.start_tls(&server.host.0).await {
        // Without ALPN, another service with the same certificate could pose as the server.
        Ok((_, tls)) if is_direct && tls.alpn.as_deref() != Some(ALPN.as_bytes()) => {
            Err(not_direct())
        }
        Ok(started) => Ok(started),
        Err(Failure::Broken(_)) if is_direct => Err(not_direct()),
        Err(Failure::Broken(why)) => Err(handshake::failed(server, Cause::Ended(&why), false)),
        Err(Failure::Tls(error) | Failure::Unreachable(error)) => Err(error),
    }
}

/// Checks that the server behind a socket runs as the user that `requirepeer` names.
async fn check_peer(database: &Database, server: &Server, stream: &Stream) -> Result<()> {
    let Some(wanted) = &database.url.peer else { return Ok(()) };
    let found = stream.peer_user().await;
    let found = found.map_err(|failure| failure.into_error(&server.to_string()))?;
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
    context: &LinkContext,
    server: &Server,
    stream: Stream,
    tls: Option<Handshake>,
) -> Result<LoggedIn> {
    let database = &*context.database;
    let credentials = context.credentials.as_ref().map(|cache| cache.get()).transpose()?;
    let user = credentials.as_ref().and_then(|given| given.user.as_deref());
    let user = user.unwrap_or(database.user());
    let mut connection = Connection::new(stream, server.to_string());
    let mut parameters =
        vec![("user", user), ("database", database.name()), ("client_encoding", "UTF8")];
    // Send no default name: PgBouncer would leave it in the sessions of its pool.
    let name = database.url.application_name.as_deref();
    parameters.extend(name.map(|name| ("application_name", name)));
    // Send only the user's options, as PgBouncer refuses startup options.
    parameters.extend(database.url.options.as_ref().map(|options| ("options", options.reveal())));
    connection.output.startup(&parameters);
    let (encrypted, mut process) = (tls.is_some(), 0);
    let mut login = Login {
        database,
        server,
        user,
        password: credentials.as_ref().map(|given| &*given.password),
        tls,
        scram: None,
        was_challenged: false,
        is_bound: false,
        is_finished: false,
    };
    loop {
        match connection.next().await? {
            Message::Login(step, data) => login.step(&mut connection, step, &data).await?,
            Message::Process(id) => process = id,
            Message::Error(error) => {
                let refused = login.add_origin(errors::read_at_login(&connection.server, &error));
                // RDS refuses an expired token through PAM, with the SQLSTATE of `pg_hba.conf`.
                let may_have_expired = refused.kind() == ErrorKind::Denied
                    && login.was_challenged
                    && !login.is_finished
                    && database.url.password.is_some()
                    && database.has_logged_in.load(Relaxed);
                // An administrator can't change a password at the server and at its source at once.
                return Err(if credentials.is_some() && refused.kind() == ErrorKind::Denied {
                    refused.retryable()
                } else if may_have_expired {
                    refused.advise(EXPIRED_ADVICE)
                } else {
                    refused
                });
            }
            Message::Ready if login.is_finished => {
                database.has_logged_in.store(true, Relaxed);
                return Ok(LoggedIn { connection, process, encrypted });
            }
            Message::Ready => return Err(garbled(&connection.server)),
            _ => {}
        }
    }
}

/// The state of a login in progress.
struct Login<'a> {
    database: &'a Database,
    server: &'a Server,
    user: &'a str,
    /// The password from the credentials function, if the client has one.
    password: Option<&'a str>,
    tls: Option<Handshake>,
    /// The SCRAM exchange, kept until the server has proved that it knows the password, too.
    scram: Option<Scram>,
    /// Whether the server has asked for the password in any form.
    was_challenged: bool,
    is_bound: bool,
    is_finished: bool,
}

impl Login<'_> {
    /// Adds the password's origin to the server's error, if that answers a password.
    fn add_origin(&self, error: Error) -> Error {
        let origin = match self.password {
            Some(_) => Some(PasswordOrigin::Function),
            None => self.database.password_origin(),
        };
        match origin {
            Some(origin) if self.was_challenged && !self.is_finished => {
                origin.add_to(error, "password")
            }
            _ => error,
        }
    }

    async fn step(&mut self, connection: &mut Connection, step: u32, data: &[u8]) -> Result<()> {
        let password = || match self.password {
            Some(password) => Ok(password.to_owned()),
            None => self.database.password(self.server),
        };
        let must_bind = self.database.url.binding == Binding::Require;
        self.check_request(step)?;
        self.was_challenged |= step != 0;
        match (step, &mut self.scram) {
            (0 | 3 | 5, None) if must_bind && !self.is_bound => {
                return Err(self.channel_binding_error());
            }
            (0, None) => self.is_finished = true,
            (3, None) => connection.output.login(format!("{}\0", password()?).as_bytes()),
            (5, None) => {
                let inner = md5_hex(format!("{}{}", password()?, self.user).as_bytes());
                let outer = md5_hex(&[inner.as_bytes(), data].concat());
                connection.output.login(format!("md5{outer}\0").as_bytes());
            }
            (10, None) => {
                let (channel, nonce) = (self.channel(data)?, self.database.random_id()?);
                let scram = Scram::new(channel, &password()?, &nonce);
                connection.output.choose_mechanism(scram.mechanism(), &scram.first());
                self.scram = Some(scram);
            }
            (11, Some(scram)) => {
                let proof = scram.prove(data).await.ok_or_else(|| garbled(&connection.server))?;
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
        if step == 0 && url.cert_mode == CertMode::Require {
            match self.tls.as_ref().map_or(Some(false), |tls| tls.has_sent_certificate) {
                Some(true) => {}
                Some(false) => {
                    return Err(Error::new(
                        ErrorKind::Denied,
                        format!("{server} took no client certificate, but sslcertmode is require"),
                        "give sslcert and sslkey, and set ssl_ca_file at the server",
                    ));
                }
                None => return Err(native_only_error("sslcertmode=require")),
            }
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
        let tls = self.tls.as_ref().filter(|_| binding != Binding::Disable);
        let certificate = tls.map(|tls| tls.certificate.as_deref());
        if binding == Binding::Require && certificate == Some(None) {
            return Err(native_only_error(
                "channel_binding=require, as its host shows no certificate",
            ));
        }
        match (certificate.flatten().and_then(channel_binding::hash), offers(b"SCRAM-SHA-256-PLUS"))
        {
            (Some(hash), true) => Ok(Channel::Bound(hash)),
            _ if binding == Binding::Require => Err(self.channel_binding_error()),
            _ if !offers(b"SCRAM-SHA-256") => Err(self.unknown_method()),
            (Some(_), false) => Ok(Channel::NotOffered),
            (None, _) => Ok(Channel::Unbound),
        }
    }

    fn channel_binding_error(&self) -> Error {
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
