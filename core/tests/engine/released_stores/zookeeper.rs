//! The saved nodes of `ZooKeeper`. A fence is an offset plus the id of the transaction that created
//! the node, so the test creates each node by a transaction with the saved id.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use fencelock_testserver::TestEnsemble;

use super::{DAY_US, HANG_LIMIT, assert_waiters_are_served, connect, fixtures};

const CREATE: i32 = 1;
const SET_DATA: i32 = 5;
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;
const SESSION_TIMEOUT_MS: i32 = 3_600_000;

fn int(value: i32) -> Vec<u8> {
    value.to_be_bytes().into()
}

fn buffer(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [&int(bytes.as_ref().len().try_into().unwrap()), bytes.as_ref()].concat()
}

/// A session that stands in for the release's client, and owns its ephemeral nodes.
struct Session {
    stream: TcpStream,
    last_zxid: i64,
}

impl Session {
    /// Opens the first session of a new server.
    fn open(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(HANG_LIMIT)).unwrap();
        let mut session = Self { stream, last_zxid: 1 };
        // The protocol's version, the last transaction seen, the timeout, an id and a password.
        session.exchange(&[
            int(0),
            vec![0; 8],
            int(SESSION_TIMEOUT_MS),
            vec![0; 8],
            buffer([0; 16]),
        ]);
        session
    }

    fn exchange(&mut self, fields: &[Vec<u8>]) -> Vec<u8> {
        self.stream.write_all(&buffer(fields.concat())).unwrap();
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut reply = vec![0; u32::from_be_bytes(length).try_into().unwrap()];
        self.stream.read_exact(&mut reply).unwrap();
        reply
    }

    fn write(&mut self, operation: i32, fields: &[Vec<u8>]) {
        let reply = self.exchange(&[int(1), int(operation), fields.concat()]);
        assert_eq!(reply[12..16], [0; 4], "the server's error code");
        self.last_zxid = i64::from_be_bytes(reply[4..12].try_into().unwrap());
    }

    fn create(&mut self, zxid: i64, kind: &str, path: &str, data: &str) {
        while self.last_zxid < zxid - 1 {
            self.write(SET_DATA, &[buffer("/"), buffer(""), int(ANY_VERSION)]);
        }
        let acl = [int(1), int(ALL_PERMISSIONS), buffer("world"), buffer("anyone")].concat();
        self.write(CREATE, &[buffer(path), buffer(data), acl, int((kind == "ephemeral").into())]);
        assert_eq!(self.last_zxid, zxid, "the transaction of {path}");
    }
}

/// Adds to the offset at the end of a node's data, if the node has one.
fn shift_offset(path: &str, data: &str, shift: i64) -> String {
    let start = data.trim_end_matches(|letter: char| letter.is_ascii_digit());
    if path != "/fencelock%" && !start.ends_with("fence_offset=") {
        return data.to_owned();
    }
    format!("{start}{}", data[start.len()..].parse::<i64>().unwrap() + shift)
}

#[test]
fn the_nodes_of_each_release_open_whole() {
    for mut fixture in fixtures("zookeeper") {
        let ahead = fixture.age_us() + DAY_US;
        fixture.shift_fences(|_| ahead);
        let ensemble = TestEnsemble::start(1, 500);
        let mut session = Session::open(ensemble.port(0));
        for line in fs::read_to_string(fixture.folder.join("zookeeper.tsv")).unwrap().lines() {
            let words: Vec<&str> = line.split('\t').collect();
            let [zxid, kind, path, data] = words[..] else { panic!("{line}") };
            let data = shift_offset(path, &data.replace("\\n", "\n"), ahead);
            session.create(zxid.parse().unwrap(), kind, path, &data);
        }
        let client = connect(&ensemble.url());
        fixture.assert_leases_and_queues(&client);
        assert_waiters_are_served(&fixture, &client);
        fixture.assert_fences_and_jobs(&client);
    }
}
