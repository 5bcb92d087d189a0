//! Stands in for `kubectl proxy`: takes plain HTTP, and adds a token. A test can see each request,
//! and answer it in place of the API server.

use std::io::{self, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use super::https::{Head, Https};

/// What the gateway does with a request.
#[derive(Clone, Debug)]
pub enum Interception {
    /// Passes the request and its response on.
    Pass,
    /// Passes the request on, and closes the connection in place of the response.
    LoseResponse,
    /// Sends these bytes, and closes the connection.
    Respond(String),
}

/// A gateway on a free port, which runs until the process exits.
#[derive(Debug)]
pub struct Gateway {
    /// The URL for a client.
    pub url: String,
}

impl Gateway {
    pub(super) fn start(
        server: Https,
        token: String,
        namespace: &str,
        intercept: impl Fn(&str) -> Interception + Send + Sync + 'static,
    ) -> Self {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) = bound.unwrap_or_else(|error| panic!("no port: {error}"));
        let shared = Arc::new((server, token, intercept));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let shared = shared.clone();
                thread::spawn(move || serve(&client, &shared.0, &shared.1, &shared.2));
            }
        });
        Self { url: format!("kubernetes+http://{address}/{namespace}") }
    }
}

/// Serves one request. `intercept` gets its first line.
fn serve(
    mut client: &TcpStream,
    server: &Https,
    token: &str,
    intercept: impl Fn(&str) -> Interception,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut input = BufReader::new(client);
    let head = Head::read(&mut input)?;
    let body = head.read_body(&mut input)?;
    let (line, headers) = head.0.split_once("\r\n").unwrap_or_default();
    let interception = intercept(line);
    if let Interception::Respond(response) = interception {
        return client.write_all(response.as_bytes());
    }
    let head = format!("{line}\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n{headers}");
    let mut upstream = server.connect()?;
    upstream.get_mut().write_all(&[head.as_bytes(), &body].concat())?;
    if let Interception::LoseResponse = interception {
        return Head::read(&mut upstream).map(drop);
    }
    io::copy(&mut upstream, &mut client).map(drop)
}
