//! Tests that start many servers or move much data. `make test` leaves out every module named `ci`.

mod cluster;
mod floods;
mod sentinel;
