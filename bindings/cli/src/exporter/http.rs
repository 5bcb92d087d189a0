//! A minimal HTTP server for scrapes: one request per connection, and one thread per connection.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::scrapes::Scrapes;

/// The maximum number of open connections.
const MAX_CONNECTIONS: usize = 64;
/// The longest request, in bytes.
const MAX_REQUEST_LEN: usize = 16 * 1024;
/// The most header fields of a request.
const MAX_HEADERS: usize = 256;
/// How long a client has to send its request, and again to read the response.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// The default and the maximum time limit of a scrape, in seconds.
const DEFAULT_SCRAPE_LIMIT: f64 = 60.0;
const MAX_SCRAPE_LIMIT: f64 = 600.0;

const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const PLAIN: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const HOME: &str = "<!doctype html><title>fencelock exporter</title><h1>fencelock exporter</h1>\
    <a href=\"metrics\">Metrics</a>\n";

struct Connection {
    stream: TcpStream,
    /// True while the client waits for us, false while we wait for the client.
    is_scraping: AtomicBool,
}

/// Serves until the process ends.
pub(super) fn serve(listener: &TcpListener, scrapes: &Scrapes) {
    let mut open: Vec<Weak<Connection>> = Vec::new();
    for stream in listener.incoming() {
        let Ok(stream) = stream else {
            // The process may be out of descriptors, and must not spin until it has some.
            thread::sleep(Duration::from_millis(50));
            continue;
        };
        open.retain(|connection| connection.strong_count() > 0);
        if open.len() >= MAX_CONNECTIONS && !close_idle_connection(&mut open) {
            continue;
        }
        let connection = Arc::new(Connection { stream, is_scraping: AtomicBool::new(false) });
        open.push(Arc::downgrade(&connection));
        let scrapes = scrapes.clone();
        // If the spawn or the request fails, the connection is closed, which the client notices.
        let _ = thread::Builder::new().spawn(move || connection.respond(&scrapes));
    }
}

/// Closes the oldest connection that waits for its client, so that idle clients can't block others.
/// Returns false if there is none.
fn close_idle_connection(open: &mut Vec<Weak<Connection>>) -> bool {
    let is_slow = |connection: &Weak<Connection>| {
        connection.upgrade().is_none_or(|it| !it.is_scraping.load(Ordering::Relaxed))
    };
    let Some(index) = open.iter().position(is_slow) else { return false };
    if let Some(connection) = open.remove(index).upgrade() {
        let _ = connection.stream.shutdown(Shutdown::Both);
    }
    true
}

impl Connection {
    fn respond(&self, scrapes: &Scrapes) -> io::Result<()> {
        let request = read_request(&mut DeadlineStream::new(&self.stream))?;
        let (status, kind, body): (_, _, Arc<str>) = match &request {
            Ok(request) if matches!(&*request.method, "GET" | "HEAD") => {
                match request.target.split('?').next() {
                    Some("/metrics") => {
                        ("200 OK", METRICS, self.scrape(scrapes, request.scrape_limit))
                    }
                    Some("/") => ("200 OK", HTML, HOME.into()),
                    _ => ("404 Not Found", PLAIN, "see /metrics\n".into()),
                }
            }
            Ok(_) => ("405 Method Not Allowed", PLAIN, "use GET\n".into()),
            Err(Refusal::TooLong) => {
                ("431 Request Header Fields Too Large", PLAIN, "too long\n".into())
            }
            Err(Refusal::Malformed) => ("400 Bad Request", PLAIN, "use HTTP/1.1\n".into()),
        };
        let length = body.len();
        let body = if request.is_ok_and(|request| request.method == "HEAD") { "" } else { &body };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
             Allow: GET, HEAD\r\nConnection: close\r\n\r\n{body}"
        );
        let mut stream = DeadlineStream::new(&self.stream);
        stream.write_all(response.as_bytes())?;
        self.stream.shutdown(Shutdown::Write)?;
        // Closing a socket with unread bytes resets it, and the client may lose the response.
        io::copy(&mut stream.take(4 * MAX_REQUEST_LEN as u64), &mut io::sink()).map(drop)
    }

    fn scrape(&self, scrapes: &Scrapes, limit: Duration) -> Arc<str> {
        self.is_scraping.store(true, Ordering::Relaxed);
        let page = scrapes.page(limit);
        self.is_scraping.store(false, Ordering::Relaxed);
        page
    }
}

/// The parts of a request that decide its response.
struct Request {
    method: String,
    target: String,
    scrape_limit: Duration,
}

/// Why a request was not read to its end.
enum Refusal {
    TooLong,
    Malformed,
}

/// Reads a request up to its empty line.
fn read_request(stream: &mut impl Read) -> io::Result<Result<Request, Refusal>> {
    let mut lines = BufReader::new(stream.take(MAX_REQUEST_LEN as u64));
    let mut head = Vec::new();
    while lines.read_until(b'\n', &mut head)? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&head) {
            Ok(httparse::Status::Partial) => {}
            Ok(httparse::Status::Complete(_)) => {
                return Ok(Ok(Request {
                    method: request.method.unwrap_or_default().to_owned(),
                    target: request.path.unwrap_or_default().to_owned(),
                    scrape_limit: scrape_limit(request.headers),
                }));
            }
            Err(httparse::Error::TooManyHeaders) => return Ok(Err(Refusal::TooLong)),
            Err(_) => return Ok(Err(Refusal::Malformed)),
        }
    }
    if head.len() == MAX_REQUEST_LEN {
        Ok(Err(Refusal::TooLong))
    } else {
        Err(ErrorKind::UnexpectedEof.into())
    }
}

/// Returns the time limit of a scrape. The response must arrive before Prometheus gives up, or an
/// unresponsive server would look like a dead exporter.
fn scrape_limit(headers: &[httparse::Header<'_>]) -> Duration {
    let named = headers
        .iter()
        .find(|header| header.name.eq_ignore_ascii_case("X-Prometheus-Scrape-Timeout-Seconds"))
        .and_then(|header| str::from_utf8(header.value).ok()?.parse::<f64>().ok())
        .filter(|seconds| *seconds > 0.0);
    Duration::from_secs_f64(
        named.map_or(DEFAULT_SCRAPE_LIMIT, |seconds| seconds.min(MAX_SCRAPE_LIMIT) * 0.9),
    )
}

/// A stream with one deadline for all its reads and writes, which a trickle of bytes can't extend.
struct DeadlineStream<'a> {
    stream: &'a TcpStream,
    until: Instant,
}

impl<'a> DeadlineStream<'a> {
    fn new(stream: &'a TcpStream) -> Self {
        Self { stream, until: Instant::now() + IO_TIMEOUT }
    }

    fn left(&self) -> io::Result<Duration> {
        let left = self.until.checked_duration_since(Instant::now());
        left.ok_or_else(|| ErrorKind::TimedOut.into())
    }
}

impl Read for DeadlineStream<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()?))?;
        self.stream.read(into)
    }
}

impl Write for DeadlineStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
