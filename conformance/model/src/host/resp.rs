//! Parses the RESP that clients write, and encodes the server's replies.

use std::sync::Arc;

use fencelock::model::{PushMode, Reply, Script, ServerError, scripts};

use crate::wire::{Command, Conn, ScriptCall};
use crate::world::World;

/// Parses the commands that a client has written.
pub(super) fn commands(mut bytes: &[u8]) -> Vec<Command> {
    let mut commands = Vec::new();
    while !bytes.is_empty() {
        let words = (0..number(&mut bytes)).map(|_| {
            let length = number(&mut bytes);
            let (word, rest) = bytes.split_at(length);
            bytes = &rest[2..];
            word.to_vec()
        });
        commands.push(read(words.collect()));
    }
    commands
}

/// The number in a line such as `$12`.
fn number(bytes: &mut &[u8]) -> usize {
    let end = bytes.iter().position(|&byte| byte == b'\r').unwrap_or(0);
    let number = std::str::from_utf8(&bytes[1..end]).ok().and_then(|digits| digits.parse().ok());
    *bytes = &bytes[end + 2..];
    number.unwrap_or(0)
}

/// Classifies a command as a call of one of the scripts, or as a plain command.
fn read(mut words: Vec<Vec<u8>>) -> Command {
    let texts: fn(&Script) -> [&str; 2] = match &words[0][..] {
        b"EVALSHA" => |script| [script.sent_sha1, script.guarded_sha1],
        b"EVAL" => |script| [script.sent, script.guarded],
        _ => return Command::Plain(words),
    };
    let found = scripts().into_iter().find_map(|script| {
        let at = texts(&script).iter().position(|text| text.as_bytes() == words[1])?;
        Some((script, at == 1))
    });
    let Some((script, is_guarded)) = found else { return Command::Plain(words) };
    let count = std::str::from_utf8(&words[2]).ok().and_then(|count| count.parse().ok());
    let mut args = words.split_off(3 + count.unwrap_or(0));
    let keys = words.split_off(3);
    let mark = if script.is_numbered { args.pop() } else { args.first().cloned() };
    let guard_args = args.split_off(args.len() - 3 * usize::from(is_guarded));
    // The rules treat a script for sharers like its exclusive counterpart.
    let name = script.name.trim_end_matches("_shared");
    let mark = mark.unwrap_or_default();
    Command::Script(Arc::new(ScriptCall { name, sha1: script.sha1, keys, args, guard_args, mark }))
}

/// Appends the request's correlation id to a script's reply, as the shipped scripts do.
pub(crate) fn marked(reply: Reply, mark: &[u8]) -> Reply {
    match reply {
        Reply::Int(1) => Reply::Text(mark.to_vec()),
        Reply::Int(number) => Reply::Text([number.to_string().as_bytes(), mark].concat()),
        Reply::Text(text) => Reply::Text([&text, mark].concat()),
        Reply::List(mut parts) => {
            parts.push(Reply::Text(mark.to_vec()));
            Reply::List(parts)
        }
        reply => reply,
    }
}

pub(super) fn encode(reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    put(reply, &mut bytes);
    bytes
}

fn put(reply: &Reply, bytes: &mut Vec<u8>) {
    match reply {
        Reply::Nil => bytes.extend(b"$-1\r\n"),
        Reply::Int(number) => bytes.extend(format!(":{number}\r\n").bytes()),
        Reply::Text(text) => {
            bytes.extend(format!("${}\r\n", text.len()).bytes());
            bytes.extend(text);
            bytes.extend(b"\r\n");
        }
        Reply::List(parts) => {
            bytes.extend(format!("*{}\r\n", parts.len()).bytes());
            for part in parts {
                put(part, bytes);
            }
        }
        Reply::Error(ServerError { code, detail }) => {
            bytes.extend(format!("-{code} {detail}\r\n").bytes());
        }
    }
}

/// Encodes a pub/sub message. With RESP2, it looks like a reply.
pub(super) fn push(words: [&[u8]; 3], resp2: bool) -> Vec<u8> {
    let mut bytes = encode(&Reply::List(words.map(|word| Reply::Text(word.to_vec())).into()));
    if !resp2 {
        bytes[0] = b'>';
    }
    bytes
}

fn text(text: &str) -> Reply {
    Reply::Text(text.into())
}

impl World {
    /// Executes a command that is not a script, and returns the encoded reply.
    pub(crate) fn plain(&mut self, conn: Conn, words: &[Vec<u8>]) -> Vec<u8> {
        let refused = || Reply::Error(ServerError { code: "ERR".into(), detail: "unknown".into() });
        let gets_messages = self.setting.configs[conn.client()].mode != PushMode::None;
        encode(&match &words[0][..] {
            b"HELLO" => Reply::List(vec![text("mode"), text("standalone")]),
            b"INFO" if self.setting.may_evict() => {
                text("redis_mode:standalone\r\nmaxmemory_policy:volatile-lru")
            }
            b"INFO" => text("redis_mode:standalone\r\nmaxmemory_policy:noeviction"),
            // The server has always had its first recovery pause, and has no id.
            b"EVALSHA" if words[3].ends_with(b"pause:fl:w") => {
                Reply::List(vec![Reply::Int(0), Reply::Int(0), text("-")])
            }
            b"SUBSCRIBE" if gets_messages => {
                self.server.change(|keyspace| keyspace.subscribe(conn.0, &words[1]));
                return push([b"subscribe", &words[1], b"1"], self.setting.resp2);
            }
            b"SUBSCRIBE" => refused(),
            // The client probes whether it receives what it, or a script, publishes to its channel.
            b"PUBLISH" | b"EVAL" => Reply::Int(gets_messages.into()),
            b"PUBSUB" => Reply::List(vec![Reply::Text(words[2].clone()), Reply::Int(1)]),
            _ => text("OK"),
        })
    }
}
