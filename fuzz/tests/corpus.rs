//! Replays the corpus: what the fuzzer found worth keeping breaks no promise.

use std::fs;
use std::path::Path;

use fencelock_fuzz::TARGETS;

#[test]
fn every_target_bears_its_corpus() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    for (name, target) in TARGETS {
        let mut inputs: Vec<_> = fs::read_dir(corpus.join(name))
            .unwrap_or_else(|error| panic!("{name} has no corpus: {error}"))
            .map(|entry| entry.unwrap().path())
            .collect();
        inputs.sort();
        assert!(inputs.len() >= 10, "{name} has hardly any corpus");
        for path in inputs {
            // A panic does not say which input it was.
            println!("{}", path.display());
            target(&fs::read(path).unwrap());
        }
        target(b"");
    }
}

/// What may happen on a connection, each as the target `wire` reads it: somebody asks, the first or the
/// second gives up, the server reads, answers, forgets a script or tells something, a piece arrives, time
/// passes.
const HAPPENS: [&[u8]; 9] =
    [&[0], &[1, 1], &[1, 2], &[2], &[3, 0], &[3, 2], &[3, 3], &[4, 255], &[5, 7]];

#[test]
fn a_connection_keeps_its_promises_in_every_short_story() {
    let (_, wire) = TARGETS.into_iter().find(|(name, _)| *name == "wire").unwrap();
    let length = if std::env::var_os("FENCELOCK_LONG").is_some() { 6 } else { 5 };
    let mut stories = vec![vec![0]];
    for _ in 0..length {
        let longer = |story: &Vec<u8>| HAPPENS.map(|next| [&story[..], next].concat());
        stories = stories.iter().flat_map(longer).collect();
        for story in &stories {
            wire(story);
        }
    }
}

#[test]
fn a_chain_with_any_one_change_is_trusted_only_if_it_is_valid() {
    let (_, chain) = TARGETS.into_iter().find(|(name, _)| *name == "chain").unwrap();
    // A server, an intermediate CA and a root, with revocation lists.
    // The last of each certificate's eight bytes chooses its flaw.
    let values = |at: usize| if at.is_multiple_of(8) { 1..10 } else { 1..3 };
    for kind in 0..3 {
        for (at, byte) in (1..40).flat_map(|at| values(at).map(move |byte| (at, byte))) {
            let mut input = [0; 40];
            (input[0], input[5], input[at]) = (5, kind, byte);
            chain(&input);
        }
    }
}
