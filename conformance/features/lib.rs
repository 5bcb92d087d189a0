//! This crate has no code. Cargo chooses a dependency's features from the packages in a build, and
//! CI builds more packages than `make test`. The manifest turns their features on from the start,
//! so that CI compiles nothing twice. `scripts/build/workspace.py --check` finds a missing one.
