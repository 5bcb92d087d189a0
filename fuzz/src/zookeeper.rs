//! Fuzzes a `ZooKeeper` connection with arbitrary server output: each request gets at most one
//! response, in order, and no input makes the client panic or lose a request.

use fencelock::model::Moment;
use fencelock::model::zookeeper::{
    Acl, ConnectionState, Event, NewNode, NodeKind, Request, Ticket,
};

use crate::bytes::Bytes;

fn request(kind: u8) -> Request {
    let path = "/a/b".to_owned();
    let node =
        NewNode { path: path.clone(), data: vec![kind], kind: NodeKind::InLine, acl: Acl::Creator };
    match kind % 11 {
        0 => Request::Create(node),
        1 => Request::Delete(path),
        2 => Request::Exists(path),
        3 => Request::Read { path, watch: true },
        4 => Request::Write { path, data: vec![kind], version: -1 },
        5 => Request::Children(path),
        6 => Request::Sync(path),
        7 => Request::Check(vec![path; usize::from(kind / 64)]),
        8 => Request::CreateAll(vec![node; 2]),
        9 => Request::ReadAcl(path),
        _ => Request::Close,
    }
}

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let mut wire = ConnectionState::open(&Ticket::default(), 4000, 0, Some("user:password"));
    let (mut last_id, mut answered) = (0_u32, 0);
    for _ in 0..bytes.byte() % 8 {
        last_id += 1;
        wire.send(request(bytes.byte()), last_id, Moment::from_nanos(u64::from(last_id)));
    }
    while !bytes.is_empty() {
        let piece: Vec<u8> = (0..=bytes.byte() % 64).map(|_| bytes.byte()).collect();
        wire.receive(&piece);
        loop {
            match wire.next_event() {
                Ok(Some(Event::Answer { to, sent, .. })) => {
                    answered += 1;
                    assert_eq!((to, sent), (answered, Moment::from_nanos(u64::from(to))));
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
    let left = wire.into_outstanding().map(|outstanding| outstanding.to);
    assert!(left.eq(answered + 1..=last_id), "somebody hears nothing");
}
