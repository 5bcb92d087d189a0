//! This crate has no code. Cargo chooses a dependency's features from the packages in a build, and
//! `make demo`, `make test` and CI each build more packages than the one before. The manifest turns
//! their features on from the start, so that nothing is compiled twice.
//! `scripts/build/workspace.py --check` finds a missing one.
