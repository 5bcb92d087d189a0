//! A Redis proxy like those of hosting providers: one address for several servers. It can refuse or rewrite commands.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

/// What the proxy does with a command.
pub(crate) enum Action {
    /// Forwards the command, with any changes, to the server with this index.
    Pass(usize),
    /// Replies with this error.
    Refuse(&'static str),
    /// The proxy answers `CLIENT INFO` itself, with both ends of the client's socket.
    ShowAddress,
    /// Answers `CLIENT INFO` as the first server does if the proxy's socket to it happens to have
    /// the same local port as the client's. Linux allows that, as their destinations differ.
    ShowSamePort,
}

/// Starts a proxy for the servers on these ports, and returns its port. `decide` sees each command, and may change it.
pub(crate) fn start(
    servers: Vec<u16>,
    decide: impl Fn(&mut Vec<Vec<u8>>) -> Action + Send + Sync + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let decide = Arc::new(decide);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, decide) = (client.unwrap(), decide.clone());
            let connect = |port: &u16| TcpStream::connect(("127.0.0.1", *port)).map(BufReader::new);
            // While a server restarts, the proxy hangs up, and the client connects again.
            let Ok(servers) = servers.iter().map(connect).collect() else { continue };
            // The thread ends when the client or one of the servers disconnects.
            std::thread::spawn(move || serve(client, servers, &*decide));
        }
    });
    port
}

/// Handles one command at a time, so that replies from different servers stay in order.
fn serve(
    client: TcpStream,
    mut servers: Vec<BufReader<TcpStream>>,
    decide: &dyn Fn(&mut Vec<Vec<u8>>) -> Action,
) -> Option<()> {
    let mut from = BufReader::new(client.try_clone().ok()?);
    let mut to = client;
    loop {
        let mut words = read_command(&mut from)?;
        let answer = match decide(&mut words) {
            Action::Refuse(error) => format!("-{error}\r\n").into_bytes(),
            Action::ShowAddress => client_info(to.peer_addr().ok()?, to.local_addr().ok()?),
            Action::ShowSamePort => {
                client_info(to.peer_addr().ok()?, servers[0].get_ref().peer_addr().ok()?)
            }
            Action::Pass(number) => {
                let server = &mut servers[number];
                server.get_mut().write_all(&encode_command(&words)).ok()?;
                let mut answer = Vec::new();
                // Pub/sub messages may precede the reply.
                while read_value(server, &mut answer)? {}
                answer
            }
        };
        to.write_all(&answer).ok()?;
    }
}

fn client_info(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    format!("+id=1 addr={client} laddr={server} db=0\r\n").into_bytes()
}

fn read_command(from: &mut impl BufRead) -> Option<Vec<Vec<u8>>> {
    let count = read_line(from, &mut Vec::new())?.1;
    let word = |_| {
        let length = usize::try_from(read_line(from, &mut Vec::new())?.1).ok()?;
        let mut word = vec![0; length + 2];
        from.read_exact(&mut word).ok()?;
        word.truncate(length);
        Some(word)
    };
    (0..count).map(word).collect()
}

fn encode_command(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Appends a RESP line to `bytes`, and returns its type byte and its number, or 0 if it has none.
fn read_line(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> Option<(u8, i64)> {
    let start = bytes.len();
    from.read_until(b'\n', bytes).ok()?;
    let line = std::str::from_utf8(bytes.get(start + 1..)?).unwrap_or_default();
    Some((bytes[start], line.trim_end().parse().unwrap_or(0)))
}

/// Appends one RESP value to `bytes`, and returns whether it is a message instead of a reply. A
/// replica sends `invalidate` when it flushes its data for a full sync.
fn read_value(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> Option<bool> {
    let begun = bytes.len();
    let (kind, number) = read_line(from, bytes)?;
    let parts = match kind {
        b'$' | b'=' if number >= 0 => {
            let start = bytes.len();
            bytes.resize(start + usize::try_from(number).ok()? + 2, 0);
            from.read_exact(&mut bytes[start..]).ok()?;
            0
        }
        b'*' | b'>' | b'~' => number,
        b'%' => 2 * number,
        _ => 0,
    };
    for _ in 0..parts {
        read_value(from, bytes)?;
    }
    let said = &bytes[begun..];
    let begins_with = |word: &[u8]| said.windows(word.len()).take(16).any(|part| part == word);
    Some(kind == b'>' && (begins_with(b"message\r\n") || begins_with(b"invalidate\r\n")))
}
