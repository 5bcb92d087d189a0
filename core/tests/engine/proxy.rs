//! A proxy as providers have them: one address before several servers, which refuses or changes what is asked.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// What becomes of a command.
pub(crate) enum Fate {
    /// The server with this number answers it, as it is now.
    Pass(usize),
    /// This error answers it.
    Refuse(&'static str),
    /// The proxy answers `CLIENT INFO` itself, with the client's true address.
    ShowAddress,
}

/// Starts one before the servers on these ports; its own port. `decide` sees each command, and may change it.
pub(crate) fn start(
    servers: Vec<u16>,
    decide: impl Fn(&mut Vec<Vec<u8>>) -> Fate + Send + Sync + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let decide = Arc::new(decide);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, decide) = (client.unwrap(), decide.clone());
            let connect =
                |port: &u16| BufReader::new(TcpStream::connect(("127.0.0.1", *port)).unwrap());
            let servers = servers.iter().map(connect).collect();
            // It ends with one of its connections.
            std::thread::spawn(move || serve(client, servers, &*decide));
        }
    });
    port
}

/// One answer after the other: so they stay in order, whoever gives them.
fn serve(
    client: TcpStream,
    mut servers: Vec<BufReader<TcpStream>>,
    decide: &dyn Fn(&mut Vec<Vec<u8>>) -> Fate,
) -> Option<()> {
    let mut from = BufReader::new(client.try_clone().ok()?);
    let mut to = client;
    loop {
        let mut words = read_command(&mut from)?;
        let answer = match decide(&mut words) {
            Fate::Refuse(error) => format!("-{error}\r\n").into_bytes(),
            Fate::ShowAddress => {
                format!("+id=1 addr={} db=0\r\n", to.peer_addr().ok()?).into_bytes()
            }
            Fate::Pass(number) => {
                let server = &mut servers[number];
                server.get_mut().write_all(&written(&words)).ok()?;
                let mut answer = Vec::new();
                // Messages may come before the answer.
                while read_part(server, &mut answer)? {}
                answer
            }
        };
        to.write_all(&answer).ok()?;
    }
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

fn written(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// The kind of what follows, and the number in its line.
fn read_line(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> Option<(u8, i64)> {
    let start = bytes.len();
    from.read_until(b'\n', bytes).ok()?;
    let line = std::str::from_utf8(bytes.get(start + 1..)?).unwrap_or_default();
    Some((bytes[start], line.trim_end().parse().unwrap_or(0)))
}

/// Reads one answer or message; whether it was a message.
fn read_part(from: &mut impl BufRead, bytes: &mut Vec<u8>) -> Option<bool> {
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
        read_part(from, bytes)?;
    }
    let said = &bytes[begun..];
    Some(kind == b'>' && said.windows(9).take(16).any(|part| part == b"message\r\n"))
}
