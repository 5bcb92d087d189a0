//! Fuzzes lock names: two locks never share a key, and all keys of a lock are in one cluster slot.

use std::sync::Arc;

use fencelock::MAX_NAME_BYTES;
use fencelock::model::parse::check_name;
use fencelock::model::{Claim, CommandBuilder, Token};

use crate::bytes::Bytes;

/// The part of a key that the server hashes to find its slot.
fn hashed_part(key: &[u8]) -> &[u8] {
    let tag = || {
        let open = key.iter().position(|&byte| byte == b'{')? + 1;
        let length = key[open..].iter().position(|&byte| byte == b'}')?;
        (length > 0).then(|| &key[open..open + length])
    };
    tag().unwrap_or(key)
}

/// The cluster slot of a key.
fn slot(key: &[u8]) -> u16 {
    let crc = hashed_part(key).iter().fold(0_u16, |crc, &byte| {
        (0..8).fold(crc ^ (u16::from(byte) << 8), |crc, _| {
            (crc << 1) ^ if crc & 0x8000 == 0 { 0 } else { 0x1021 }
        })
    });
    crc % 16_384
}

fn keys(prefix: &str, name: &str) -> Vec<Vec<u8>> {
    let builder = CommandBuilder::new("fuzz", prefix);
    let token = Token::from_number(1);
    let (name, label) = (Arc::from(name), Arc::from(""));
    let claim = Claim::new(name, token, 1000, label);
    let (_, keys, _) = builder.release(&claim).parts();
    keys
}

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let locks = [(bytes.text(), bytes.text()), (bytes.text(), bytes.text())];
    let mut known: Vec<(String, Vec<u8>)> = Vec::new();
    for (prefix, name) in locks {
        if check_name(&prefix, &name).is_err() {
            continue;
        }
        let whole = format!("{prefix}{name}");
        assert!(!name.is_empty() && whole.len() <= MAX_NAME_BYTES, "{whole:?}");
        let keys = keys(&prefix, &name);
        assert_eq!(keys[0], whole.as_bytes());
        for key in &keys {
            assert_eq!(slot(key), slot(&keys[0]), "{whole:?} is in two slots");
        }
        for key in keys {
            for (other, theirs) in &known {
                assert!(other == &whole || *theirs != key, "{other:?} and {whole:?} share a key");
            }
            known.push((whole.clone(), key));
        }
    }
}
