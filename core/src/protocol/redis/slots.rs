//! A cluster keeps its keys in 16,384 slots, and each slot is on one of its servers.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU32, Ordering};

use super::resp::Reply;
use crate::base::options::hash_tag;
use crate::base::url::Host;

/// How many slots a cluster has.
pub(crate) const SLOTS: usize = 16_384;

/// The slot of a key: that of its hash tag, if it has one.
pub(crate) fn slot_of(key: &str) -> usize {
    usize::from(crc16(hash_tag(key).unwrap_or(key).as_bytes())) % SLOTS
}

/// Returns the CRC-16/XMODEM checksum, from which a key's slot is derived.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| {
        // This divides a whole byte by x^16 + x^12 + x^5 + 1, as a search for a tag hashes many keys.
        let top = (crc >> 8) ^ u16::from(byte);
        let quotient = top ^ (top >> 4);
        (crc << 8) ^ (quotient << 12) ^ (quotient << 5) ^ quotient
    })
}

/// Returns a hash tag whose slot satisfies the predicate; `None` if no slot does.
pub(crate) fn find_tag(is_one: impl Fn(usize) -> bool) -> Option<String> {
    // A search in vain would hash every number below, and hold up the engine's thread meanwhile.
    if !(0..SLOTS).any(&is_one) {
        return None;
    }
    // Each slot has a tag that is a number below this one (see the test).
    (0..200_000).map(|number: u32| number.to_string()).find(|tag| is_one(slot_of(tag)))
}

/// Returns a hash tag in the same slot as `key`: the key's own tag, or the key itself. If its
/// braces rule both out, as in `job:{}`, returns the smallest number in that slot.
pub(super) fn tag_in_slot_of(key: &str) -> Cow<'_, str> {
    match hash_tag(key) {
        Some(tag) => tag.into(),
        None if !key.contains('}') => key.into(),
        None => number_in_slot(slot_of(key)).to_string().into(),
    }
}

/// Returns the smallest number that is in this slot as a hash tag.
pub(super) fn number_in_slot(slot: usize) -> u32 {
    /// Each slot's smallest number, plus one; 0 if no search has reached it.
    static KNOWN: [AtomicU32; SLOTS] = [const { AtomicU32::new(0) }; SLOTS];
    // A search notes each slot that it passes, so that about ten searches find all slots.
    let mut number = 0;
    while KNOWN[slot].load(Ordering::Relaxed) == 0 {
        let passed = &KNOWN[slot_of(itoa::Buffer::new().format(number))];
        number += 1;
        if passed.load(Ordering::Relaxed) == 0 {
            passed.store(number, Ordering::Relaxed);
        }
    }
    KNOWN[slot].load(Ordering::Relaxed) - 1
}

/// The prefix of the channels that only serve to notice slot moves. Nothing is published to them.
pub(super) const SLOT_CHANNEL: &str = "fl:c:slot";

/// A channel in the slot of this key.
pub(crate) fn slot_channel(key: &str) -> String {
    format!("{SLOT_CHANNEL}{{{}}}", tag_in_slot_of(key))
}

/// What a server announces as its host if it is to announce a name, and has none
/// (`cluster-announce-hostname`).
pub(super) const NO_HOST_NAME: &str = "?";

/// The host in a server's entry of `CLUSTER SLOTS`: host, port, id, and a map with its other
/// addresses. Empty if it has none.
fn host_of(server: &[Reply]) -> Option<&str> {
    let host = server.first()?.text().unwrap_or_default();
    if host != NO_HOST_NAME {
        return Some(host);
    }
    let Some(Reply::List(addresses)) = server.get(3) else { return Some("") };
    let ip = addresses.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some("ip"));
    Some(ip.and_then(|pair| pair[1].text()).unwrap_or_default())
}

/// Ranges of slots, each with its primary.
pub(crate) type SlotRanges = Vec<(RangeInclusive<usize>, Host)>;

/// Reads the reply to `CLUSTER SLOTS`, which has the first and last slot, the primary and its
/// replicas for each range. A server without a host has the host of the one that was asked.
pub(crate) fn read(reply: &Reply, asked: &Host) -> Option<SlotRanges> {
    let Reply::List(ranges) = reply else { return None };
    let number = |reply: &Reply| match reply {
        Reply::Int(number) => usize::try_from(*number).ok().filter(|&slot| slot < SLOTS),
        _ => None,
    };
    let mut owners = Vec::new();
    for range in ranges {
        let Reply::List(parts) = range else { return None };
        let [first, last, Reply::List(primary), ..] = &parts[..] else { return None };
        let (host, port) = (host_of(primary)?, primary.get(1)?);
        let Reply::Int(port) = port else { return None };
        let host = if host.is_empty() { &asked.0 } else { host };
        let owner = (host.to_owned(), u16::try_from(*port).ok()?);
        let slots = Some(number(first)?..=number(last)?).filter(|slots| !slots.is_empty())?;
        owners.push((slots, owner));
    }
    Some(owners)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_the_cluster_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(slot_of("foo"), 12_182);
        assert_eq!(slot_of("{foo}:fl:q"), slot_of("foo"));
        assert_eq!(slot_of("{}foo"), usize::from(crc16(b"{}foo")) % SLOTS);
    }

    #[test]
    fn each_slot_has_a_tag() {
        let mut without = vec![true; SLOTS];
        (0..200_000).for_each(|number: u32| without[slot_of(&number.to_string())] = false);
        assert!(!without.contains(&true));
        let tag = find_tag(|slot| slot == 7).unwrap();
        assert_eq!(slot_of(&format!("fl:c:abc{{{tag}}}.3")), 7);
    }

    #[test]
    fn a_search_without_a_matching_slot_tries_each_slot_once() {
        let tries = std::cell::Cell::new(0);
        let matches = |_| {
            tries.set(tries.get() + 1);
            false
        };
        assert_eq!((find_tag(matches), tries.get()), (None, SLOTS));
    }

    #[test]
    fn each_key_has_a_channel_in_its_slot() {
        for key in ["a", "x{a}", "{b}:a", "ü b", "job:{}", "a}b", "a{b", "}{", "{}{a}"] {
            assert_eq!(slot_of(&slot_channel(key)), slot_of(key), "{key:?}");
        }
    }

    #[test]
    fn a_key_whose_braces_form_no_tag_gets_a_numeric_tag() {
        let tag = tag_in_slot_of("job:{}").into_owned();
        assert!(
            (0..tag.parse().unwrap())
                .all(|less: u32| slot_of(&less.to_string()) != slot_of("job:{}"))
        );
        assert_eq!(tag_in_slot_of("job:{}"), tag, "it is found again");
        assert_eq!([tag_in_slot_of("a{b"), tag_in_slot_of("a{b}c")], ["a{b", "b"]);
    }

    #[test]
    fn a_server_without_a_host_name_is_reached_by_its_ip_address() {
        let text = |text: &str| Reply::Text(text.into());
        let addresses = Reply::List(vec![text("ip"), text("10.0.0.5")]);
        let server = [text("?"), Reply::Int(7001), text("id"), addresses];
        assert_eq!([host_of(&server), host_of(&server[..3])], [Some("10.0.0.5"), Some("")]);
    }

    #[test]
    fn the_owners_are_read_and_a_host_may_be_missing() {
        let server = |host: Reply, port| Reply::List(vec![host, Reply::Int(port)]);
        let range = |first, last, primary| {
            Reply::List(vec![Reply::Int(first), Reply::Int(last), primary, server(Reply::Nil, 1)])
        };
        let text = |text: &str| Reply::Text(text.into());
        let reply = Reply::List(vec![
            range(0, 1, server(text("a"), 7001)),
            range(3, 16_383, server(Reply::Nil, 7002)),
        ]);
        let owners = read(&reply, &("asked".to_owned(), 1)).unwrap();
        assert_eq!(owners, [(0..=1, ("a".into(), 7001)), (3..=16_383, ("asked".into(), 7002))]);
        let beyond = Reply::List(vec![range(0, 16_384, server(text("a"), 1))]);
        assert!(read(&beyond, &("b".to_owned(), 1)).is_none());
    }
}
