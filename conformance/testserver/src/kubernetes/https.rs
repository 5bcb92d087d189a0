//! A small HTTPS client, so that tests see the API server without the code under test.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

use super::lock;

pub(super) type Connection = BufReader<StreamOwned<ClientConnection, TcpStream>>;

#[derive(Debug)]
pub(super) struct Https {
    port: u16,
    config: Arc<ClientConfig>,
    idle: Mutex<Vec<Connection>>,
}

/// The first line and the headers of a request or a response.
#[derive(Debug)]
pub(super) struct Head(pub(super) String);

impl Head {
    pub(super) fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            if from.read_line(&mut text)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(Self(text))
    }

    /// Reads the body that follows. Go's server and fencelock spell the headers alike.
    pub(super) fn read_body(&self, from: &mut impl BufRead) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        if !self.0.contains("Transfer-Encoding: chunked") {
            let length = self.0.lines().find_map(|line| line.strip_prefix("Content-Length: "));
            body.resize(length.and_then(|length| length.parse().ok()).unwrap_or(0), 0);
            return from.read_exact(&mut body).map(|()| body);
        }
        loop {
            let mut line = String::new();
            from.read_line(&mut line)?;
            let size = u64::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
            from.by_ref().take(size).read_to_end(&mut body)?;
            from.read_line(&mut line)?;
            if size == 0 {
                return Ok(body);
            }
        }
    }
}

impl Https {
    pub(super) fn new(port: u16, ca: &Path) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::from_pem_file(ca));
        #[expect(deprecated, reason = "ring is quicker to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap_or_else(|error| panic!("no TLS: {error}"))
            .with_root_certificates(roots)
            .with_no_client_auth();
        Self { port, config: Arc::new(config), idle: Mutex::default() }
    }

    pub(super) fn connect(&self) -> io::Result<Connection> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        let tls = ClientConnection::new(self.config.clone(), Ipv4Addr::LOCALHOST.into());
        Ok(BufReader::new(StreamOwned::new(tls.map_err(io::Error::other)?, stream)))
    }

    pub(super) fn request(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> io::Result<(u16, Value)> {
        let idle = lock(&self.idle).pop();
        let mut connection = idle.map_or_else(|| self.connect(), Ok)?;
        let format = match (method, body) {
            ("PATCH", Value::Array(_)) => "json-patch+json",
            ("PATCH", _) => "merge-patch+json",
            (_, Value::String(_)) => "yaml",
            _ => "json",
        };
        let body = match body {
            Value::Null => String::new(),
            Value::String(yaml) => yaml.clone(),
            body => body.to_string(),
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
             User-Agent: test\r\nContent-Type: application/{format}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.get_mut().write_all(request.as_bytes())?;
        let head = Head::read(&mut connection)?;
        let body = head.read_body(&mut connection)?;
        lock(&self.idle).push(connection);
        let status = head.0.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.unwrap_or(0), serde_json::from_slice(&body).unwrap_or_default()))
    }
}
