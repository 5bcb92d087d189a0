//! Small libraries for `LD_PRELOAD`, which change the results of a program's C library calls.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles C source into a shared library in `dir`, and returns the library's path.
///
/// # Panics
///
/// Panics if there is no C compiler, or if the source does not compile.
pub fn compile(dir: &Path, name: &str, source: &str) -> PathBuf {
    let (file, library) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
    let compiled = fs::write(&file, source).and_then(|()| {
        let mut cc = Command::new("cc");
        cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&file).output()
    });
    match compiled {
        Ok(output) if output.status.success() => library,
        Ok(output) => panic!("cc: {}", String::from_utf8_lossy(&output.stderr)),
        Err(error) => panic!("{name}.c can't be compiled: {error}"),
    }
}
