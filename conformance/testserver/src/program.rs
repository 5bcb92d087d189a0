//! Compiles C and C++ programs for tests, against the C library that Cargo built for the running
//! test.

use std::env::consts::DLL_SUFFIX;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The names under which the linker and the loader look for the library.
const LIBRARY_NAMES: &[&str] = if cfg!(target_os = "macos") {
    &["libfencelock.dylib"]
} else {
    &["libfencelock.so", "libfencelock.so.0"]
};

/// Returns the path of a program or library that `cargo build` makes for the running program's
/// profile. The file may be missing.
pub fn built_file(name: &str) -> PathBuf {
    let here = std::env::current_exe().unwrap_or_default();
    // Cargo keeps its lock in the profile's folder, and tests some levels below that.
    let profile = here.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    profile.map_or_else(|| here.with_file_name(name), |folder| folder.join(name))
}

/// Returns a folder with a link to the library under each of [`LIBRARY_NAMES`].
fn library() -> PathBuf {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock();
    let library = built_file(&format!("libfencelock_c{DLL_SUFFIX}"));
    assert!(library.exists(), "{} is missing; run scripts/test/run.sh c", library.display());
    let folder = library.with_file_name("c-programs");
    unwrap_io(fs::create_dir_all(&folder), &folder);
    for name in LIBRARY_NAMES {
        let link = folder.join(name);
        if fs::read_link(&link).ok().as_ref() != Some(&library) {
            // Replace the link in one step, as another process may be using it.
            let fresh = folder.join(format!("{name}.link-{}", std::process::id()));
            unwrap_io(symlink(&library, &fresh).and_then(|()| fs::rename(&fresh, &link)), &link);
        }
    }
    folder
}

fn unwrap_io<T>(result: std::io::Result<T>, path: &Path) -> T {
    result.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Compiles and links a program from sources under the repository's root, with strict warnings as
/// errors, and returns its path.
///
/// ```no_run
/// let flags = ["-std=c23", "-fsanitize=address"];
/// let program = fencelock_testserver::compile("lock", "gcc", &flags,
/// &["bindings/c/examples/lock.c"]);
/// ```
pub fn compile(name: &str, compiler: &str, flags: &[&str], sources: &[&str]) -> PathBuf {
    let folder = library();
    let program = folder.join(name);
    // Write to a temporary name and rename, as a concurrent test may be running the program.
    let fresh = folder.join(format!("{name}.{}", std::process::id()));
    let sources = sources.iter().map(|source| Path::new(ROOT).join(source));
    let done = Command::new(compiler)
        .args(["-D_GNU_SOURCE", "-O1", "-g", "-Wall", "-Wextra", "-Wpedantic", "-Wshadow"])
        .args(["-Werror", "-pthread"])
        .args(flags)
        .arg(format!("-I{ROOT}/include"))
        .args(sources)
        .arg("-o")
        .arg(&fresh)
        .arg("-L")
        .arg(&folder)
        .arg("-lfencelock")
        .arg(format!("-Wl,-rpath,{}", folder.display()))
        .output();
    let done = unwrap_io(done, Path::new(compiler));
    assert!(
        done.status.success(),
        "{compiler} can't compile {name}:\n{}",
        String::from_utf8_lossy(&done.stderr)
    );
    unwrap_io(fs::rename(&fresh, &program), &program);
    program
}
