//! Controls a server's wall clock. A preloaded library reads an offset, or a frozen time, from a
//! file.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use crate::preload;

/// The environment variable that gives the preloaded library the path of that file.
const VARIABLE: &str = "FENCELOCK_TEST_CLOCK";

/// A server's clock.
#[derive(Debug)]
pub(crate) struct Clock {
    library: PathBuf,
    offset: PathBuf,
}

impl Clock {
    /// Puts the library into a server's directory. A process compiles it only once.
    pub(crate) fn new(dir: &Path) -> Self {
        static COMPILED: OnceLock<Vec<u8>> = OnceLock::new();
        let compiled = COMPILED.get_or_init(|| {
            let path = preload::compile(dir, "clock", include_str!("clock.c"));
            fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
        });
        let (library, offset) = (dir.join("clock.so"), dir.join("clock"));
        let written = fs::write(&library, compiled).and_then(|()| fs::write(&offset, [0; 16]));
        written.unwrap_or_else(|error| panic!("the server's clock can't be set: {error}"));
        Self { library, offset }
    }

    /// Returns the environment variables that make a server use this clock.
    pub(crate) fn environment(&self) -> Vec<(String, PathBuf)> {
        vec![
            ("LD_PRELOAD".to_owned(), self.library.clone()),
            (VARIABLE.to_owned(), self.offset.clone()),
        ]
    }

    /// Lets the clock run, `ahead_ms` ahead of the real time.
    pub(crate) fn set(&self, ahead_ms: i64) {
        self.write(ahead_ms * 1000, 0);
        self.write(0, 8);
    }

    /// Freezes the clock at `now_us`, in µs since 1970.
    pub(crate) fn stop_at(&self, now_us: i64) {
        self.write(now_us, 8);
    }

    fn write(&self, us: i64, at: u64) {
        let written = File::options()
            .write(true)
            .open(&self.offset)
            .and_then(|file| file.write_all_at(&us.to_ne_bytes(), at));
        if let Err(error) = written {
            panic!("the server's clock can't be set: {error}");
        }
    }
}
