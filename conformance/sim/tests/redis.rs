//! Sends the same commands to the simulated Redis and to real servers, and compares the replies.
//! `conformance/reference` compares the commands that scripts use.

use std::collections::BTreeMap;
use std::io::{Cursor, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use fencelock::model::slot_of;
use fencelock_sim::Direct;
use fencelock_sim::redis::{Proxy, Redis, Settings, Topology};
use fencelock_testserver::{TestCluster, TestGroup, TestServer, TestTwemproxy};
use redis::{Parser, Value};

/// A line is `CONNECTION COMMAND`, or `CONNECTION` to read a message, or `! ACTION`. A connection
/// is the index of its node, and a letter. `GET` and `SET` stand for scripts that do so.
type Story = &'static [&'static str];

fn encode(line: &str) -> Vec<u8> {
    let script = |name| format!("return redis.call('{name}', KEYS[1], unpack(ARGV)) or 0");
    let mut command = redis::Cmd::new();
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["GET", ref keys @ ..] => command.arg("EVAL").arg(script("GET")).arg(keys.len()).arg(keys),
        ["SET", key] => command.arg("EVAL").arg(script("SET")).arg(1).arg(key).arg("value"),
        ref words => command.arg(words),
    };
    command.get_packed_command()
}

/// Reduces a reply to what the client relies on. A node's port becomes its index.
fn essence(reply: &Value, ports: &[u16]) -> String {
    let text = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes).replace("redis.test", "127.0.0.1");
        let named = |text: String, (at, port): (usize, &u16)| {
            text.replace(&port.to_string(), &format!("N{at}"))
        };
        ports.iter().enumerate().fold(text, named)
    };
    let fields = |items: Vec<String>| {
        let is_used = |pair: &&[String]| ["mode", "role", "ip", "port"].contains(&&*pair[0]);
        let used: Vec<_> = items.chunks(2).filter(is_used).map(|pair| pair.join("=")).collect();
        if used.is_empty() { items.join(" ") } else { used.join(" ") }
    };
    let all = |items: &[Value]| items.iter().map(|part| essence(part, ports)).collect();
    match reply {
        Value::ServerError(error) if matches!(error.code(), "MOVED" | "ASK") => {
            format!("-{} {}", error.code(), text(error.details().unwrap().as_bytes()))
        }
        Value::ServerError(error) => format!("-{}", error.code()),
        Value::BulkString(bytes) => text(bytes),
        Value::Array(items) => format!("[{}]", fields(all(items))),
        Value::Push { kind, data } => format!(">{kind} {}", fields(all(data))),
        Value::Map(pairs) => {
            let items: Vec<_> = pairs.iter().flat_map(|(a, b)| [a.clone(), b.clone()]).collect();
            format!("{{{}}}", fields(all(&items)))
        }
        other => format!("{other:?}"),
    }
}

/// Runs a story. `exchange` sends bytes on a connection and reads a reply; `None` if it has ended.
fn transcript<S>(
    story: Story,
    servers: &mut S,
    ports: &[u16],
    mut exchange: impl FnMut(&mut S, &'static str, Vec<u8>) -> Option<Value>,
    mut act: impl FnMut(&mut S, &str),
) -> Vec<String> {
    let mut lines = Vec::new();
    for line in story {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("!", action) => act(servers, action),
            (connection, command) => {
                let bytes = if command.is_empty() { Vec::new() } else { encode(command) };
                let reply = exchange(servers, connection, bytes);
                let reply =
                    reply.map_or_else(|| "closed".to_owned(), |reply| essence(&reply, ports));
                lines.push(format!("{line} -> {reply}"));
            }
        }
    }
    lines
}

fn index_of(connection: &str) -> usize {
    connection[..1].parse().unwrap()
}

fn simulated(
    story: Story,
    redis: Redis,
    nodes: &[usize],
    act: impl FnMut(&mut Direct<Redis>, &str),
) -> Vec<String> {
    let ports: Vec<_> = nodes.iter().map(|&node| 7000 + u16::try_from(node).unwrap()).collect();
    let mut sockets = BTreeMap::new();
    let exchange = |direct: &mut Direct<Redis>, connection, bytes| {
        let node = nodes[index_of(connection)];
        let socket = *sockets.entry(connection).or_insert_with(|| direct.connect(node));
        direct.send(socket, bytes);
        let input = direct.input(socket);
        // The parser reads ahead, so find the shortest input that has a whole reply.
        (1..=input.len()).find_map(|length| {
            let reply = Parser::new().parse_value(Cursor::new(&input[..length])).ok()?;
            input.drain(..length);
            Some(reply)
        })
    };
    transcript(story, &mut Direct::new(redis), &ports, exchange, act)
}

fn real_on<S: Read + Write>(
    story: Story,
    ports: &[u16],
    connect: impl Fn(usize) -> S,
    mut act: impl FnMut(&str),
) -> Vec<String> {
    let mut streams = BTreeMap::new();
    let exchange = |(): &mut (), connection, bytes: Vec<u8>| {
        let open = || (connect(index_of(connection)), Parser::new());
        let (stream, parser) = streams.entry(connection).or_insert_with(open);
        stream.write_all(&bytes).ok()?;
        parser.parse_value(stream).ok()
    };
    transcript(story, &mut (), ports, exchange, |(), action| act(action))
}

fn real(story: Story, servers: &[&TestServer], act: impl FnMut(&str)) -> Vec<String> {
    let ports: Vec<_> = servers.iter().map(|server| server.port()).collect();
    let connect = |index: usize| {
        let stream = TcpStream::connect(("127.0.0.1", ports[index])).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream
    };
    real_on(story, &ports, connect, act)
}

fn assert_same(simulated: &[String], real: &[String]) {
    let differences: Vec<_> = simulated.iter().zip(real).filter(|(a, b)| a != b).collect();
    assert!(differences.is_empty(), "simulated, and real: {differences:#?}");
}

#[test]
fn a_server_with_a_password() {
    const STORY: Story = &[
        "0a HELLO",
        "0a GET k",
        "0a AUTH secret",
        "0a HELLO",
        "0a PING",
        "0a EVALSHA 0123456789012345678901234567890123456789 0",
        "0a GET k",
        "0a SET k",
        "0a WAIT 1 10",
        "0a HELLO 3",
        "0a SUBSCRIBE c",
        "0a GET k",
        "0b AUTH secret",
        "0b SUBSCRIBE c",
        "0c AUTH secret",
        "0c PUBSUB NUMSUB c",
        "0c PUBLISH c text",
        "0a",
        "0b",
    ];
    let server = TestServer::start();
    let require_password = redis::cmd("CONFIG").arg(("SET", "requirepass", "secret")).clone();
    require_password.exec(&mut server.connection()).unwrap();
    let redis =
        Redis::with(Topology::Single, Settings { has_password: true, ..Settings::default() });
    assert_same(&simulated(STORY, redis, &[0], |_, _| {}), &real(STORY, &[&server], |_| {}));
}

#[test]
fn a_server_that_loads_its_data() {
    const STORY: Story = &[
        "0a PING",
        "! restart",
        "0a",
        "0b PING",
        "0b GET k",
        "0b WAIT 1 10",
        "0b HELLO 3",
        "0b SUBSCRIBE c",
        "0b PUBSUB NUMSUB c",
        "0b PUBLISH d text",
    ];
    let settings = "--key-load-delay 20000 --loading-process-events-interval-bytes 1024 \
                    --rdbcompression no --enable-debug-command yes";
    let server = TestServer::start_with(&settings.split(' ').collect::<Vec<_>>());
    let real = real(STORY, &[&server], |_| {
        let mut admin = server.connection();
        redis::cmd("DEBUG").arg(("POPULATE", 10_000, "key", 1024)).exec(&mut admin).unwrap();
        redis::cmd("CLIENT").arg(("KILL", "TYPE", "NORMAL")).exec(&mut admin).unwrap();
        // Connections that exist during a reload are served as after a restart.
        let mut other = server.connection();
        admin.send_packed_command(&encode("DEBUG RELOAD")).unwrap();
        while redis::cmd("PING").exec(&mut other).is_ok() {}
    });
    let redis = Redis::with(Topology::Single, Settings::default());
    let restart = |direct: &mut Direct<Redis>, _: &str| {
        direct.deployment.restart(&mut direct.io, 0, Duration::ZERO, Duration::from_secs(60));
    };
    assert_same(&simulated(STORY, redis, &[0], restart), &real);
}

#[test]
fn sentinels_and_a_fail_over() {
    const STORY: Story = &[
        "2a AUTH secret",
        "2a HELLO",
        "2a SENTINEL MASTERS",
        "2b SUBSCRIBE +switch-master",
        "0a SET k",
        "0a WAIT 1 30000",
        "1a HELLO",
        "1a GET k",
        "1a SET k",
        "1a WAIT 1 10",
        "! fail over",
        "2b",
        "2a SENTINEL MASTERS",
        "1a",
        "1b HELLO",
        "1b GET k",
    ];
    let group = TestGroup::start(1);
    let [primary, replica] = group.servers() else { panic!("the group has one replica") };
    let real = real(STORY, &[primary, replica, &group.sentinels()[0]], |_| group.fail_over());
    let redis = Redis::with(Topology::Sentinel, Settings::default());
    let promote =
        |direct: &mut Direct<Redis>, _: &str| direct.deployment.promote(&mut direct.io, 0);
    assert_same(&simulated(STORY, redis, &[0, 1, 2], promote), &real);
}

#[test]
fn a_cluster_whose_slot_moves() {
    const STORY: Story = &[
        "0a HELLO 3",
        "0a SET {3}a",
        "0a GET {3}a {4}a",
        "1a GET {3}a",
        "2a GET {3}a",
        "1a SSUBSCRIBE {3}c",
        "2b SSUBSCRIBE {3}c",
        "0a SSUBSCRIBE {3}c",
        "0b PUBSUB SHARDNUMSUB {3}c",
        "1b SUBSCRIBE everywhere",
        "0b PUBLISH everywhere text",
        "1b",
        "! begin",
        "0a GET {3}a",
        "0a GET {3}a {3}missing",
        "0a GET {3}missing",
        "0a GET {3}missing {3}absent",
        "0b SPUBLISH {3}c text",
        "0a",
        "1a GET {3}missing",
        "1a ASKING",
        "1a GET {3}missing",
        "1a GET {3}missing",
        "! move keys",
        "0a GET {3}a",
        "1a ASKING",
        "1a GET {3}a {3}missing",
        "1a ASKING",
        "1a GET {3}a",
        "! end",
        "0a",
        "0a GET {3}a",
        "1a GET {3}a {3}missing",
    ];
    let (cluster, slot) = (TestCluster::start(3, 1), slot_of("3"));
    let target = cluster.another_than(slot);
    let servers = [cluster.owner_of(slot), target, cluster.replica_of(slot)];
    let real = real(STORY, &servers, |action| match action {
        "begin" => cluster.begin_move(slot, target),
        "move keys" => cluster.move_keys(slot, target),
        _ => cluster.end_move(slot, target),
    });
    let redis = Redis::with(Topology::Cluster, Settings::default());
    let act = |Direct { deployment, io, .. }: &mut Direct<Redis>, action: &str| match action {
        "begin" => deployment.begin_move(slot, 1),
        "move keys" => assert!(deployment.move_key(io)),
        _ => deployment.end_move(io),
    };
    assert_same(&simulated(STORY, redis, &[0, 1, 3], act), &real);
}

#[test]
#[cfg(unix)]
fn twemproxy() {
    const STORY: Story = &[
        "0a PING",
        "0a SET k",
        "0a GET k other keys",
        "0a EVALSHA 0123456789012345678901234567890123456789 1 k",
        "0b HELLO",
        "0c INFO",
        "0d SUBSCRIBE c",
        "0e WAIT 1 10",
    ];
    let proxy = TestTwemproxy::start();
    let connect = |_| std::os::unix::net::UnixStream::connect(proxy.socket()).unwrap();
    let settings = Settings { proxy: Proxy::Twemproxy, ..Settings::default() };
    let simulated = simulated(STORY, Redis::with(Topology::Proxy, settings), &[0], |_, _| {});
    assert_same(&simulated, &real_on(STORY, &[], connect, |_| {}));
}
