//! Reads the address and the login of a client of the crate `redis`.

use redis::ConnectionAddr;

use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::base::percent;
use crate::{Client, blocking};

/// The URL of the server that a client of the crate `redis` uses, with its login and database. Pass
/// it to [`Client::connect_with`] to give options. The URL contains the password.
///
/// The crate does not expose custom certificates, so give them again as options. A client obtained
/// from Sentinels knows only the current primary: name the Sentinels in a URL instead.
///
/// # Errors
///
/// `InvalidArgument` for an address that no URL can name.
pub fn url_of(client: &redis::Client) -> Result<String> {
    let info = client.get_connection_info();
    let settings = info.redis_settings();
    let login = match (settings.username(), settings.password()) {
        // The crate does not log in without a password.
        (_, None) => String::new(),
        (user, Some(password)) => {
            format!("{}:{}@", percent::encode(user.unwrap_or("")), percent::encode(password))
        }
    };
    let db = settings.db();
    let url = match info.addr() {
        ConnectionAddr::Tcp(host, port) => {
            Ok(format!("redis://{login}{}:{port}/{db}", format_host(host)))
        }
        ConnectionAddr::TcpTls { host, port, insecure, .. } => {
            // This parameter is refused, unless the options also accept any certificate.
            let unchecked = if *insecure { "?skip_verify=true" } else { "" };
            Ok(format!("rediss://{login}{}:{port}/{db}{unchecked}", format_host(host)))
        }
        ConnectionAddr::Unix(path) => {
            let path = std::path::absolute(path).ok();
            let path = path.as_ref().and_then(|path| path.to_str()).ok_or_else(unreadable)?;
            Ok(format!("redis+unix://{login}{}?db={db}", percent::encode_path(path)))
        }
        _ => Err(unreadable()),
    }?;
    // With RESP3, the crate logs in by HELLO, which a server without a password accepts.
    if login.is_empty() || settings.protocol() == redis::ProtocolVersion::RESP2 {
        return Ok(url);
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    Ok(format!("{url}{separator}_optional_password"))
}

fn unreadable() -> Error {
    Error::invalid("the address of the redis client can't be read", "give a URL instead")
}

/// Formats a host for a URL.
fn format_host(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { percent::encode(host) }
}

/// Makes a [lazy](Client::lazy) client for the server, login and database of a client of the crate
/// `redis`. Connections are not shared.
///
/// It fails with `InvalidArgument` if that client has certificates of its own, or accepts any
/// certificate: use [`url_of`] and options then.
impl TryFrom<&redis::Client> for Client {
    type Error = Error;

    fn try_from(client: &redis::Client) -> Result<Self> {
        if let ConnectionAddr::TcpTls { tls_params: Some(_), .. } =
            client.get_connection_info().addr()
        {
            return Err(Error::invalid(
                "the redis client has certificates of its own, which can't be read",
                "connect to fencelock::url_of(&client), and give them as tls_ca, tls_cert and tls_key",
            ));
        }
        Self::lazy(&url_of(client)?, ClientOptions::new())
    }
}

/// As the conversion from `&redis::Client`.
impl TryFrom<redis::Client> for Client {
    type Error = Error;

    fn try_from(client: redis::Client) -> Result<Self> {
        Self::try_from(&client)
    }
}

/// As the conversion to the async [`Client`].
impl TryFrom<&redis::Client> for blocking::Client {
    type Error = Error;

    fn try_from(client: &redis::Client) -> Result<Self> {
        Client::try_from(client).map(Self)
    }
}

/// As the conversion from `&redis::Client`.
impl TryFrom<redis::Client> for blocking::Client {
    type Error = Error;

    fn try_from(client: redis::Client) -> Result<Self> {
        Self::try_from(&client)
    }
}
