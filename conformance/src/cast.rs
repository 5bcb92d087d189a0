//! The list of languages, and how the driver of each is started.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::driver::{Language, Turns};

/// To add a language: write its driver, and put it here. Cargo tells only the package that builds
/// them where the two Rust drivers are.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub const fn languages(
    rust_async: fn() -> Command,
    rust_blocking: fn() -> Command,
) -> [Language; 13] {
    let [node_wasm, go_wasm, bun, deno] = by_module();
    [
        Language {
            name: "rust-async",
            program: rust_async,
            can: &["apart", "block", "cancel", "drop", "exact_cancel"],
            setup: "cargo builds it",
            turns: None,
        },
        Language {
            name: "rust-blocking",
            program: rust_blocking,
            can: &[
                "apart",
                "cancel",
                "drop",
                "exact_cancel",
                "fork",
                "read_files",
                "release_twice",
            ],
            setup: "cargo builds it",
            turns: None,
        },
        Language {
            name: "python-sync",
            program: || python("python_sync.py"),
            can: PYTHON_SYNC_CAN,
            setup: PYTHON_SETUP,
            turns: None,
        },
        Language {
            name: "python-aio",
            program: || python("python_aio.py"),
            can: &["block", "cancel", "discard", "exact_cancel", "fork", "release_twice"],
            setup: PYTHON_SETUP,
            turns: None,
        },
        Language {
            name: "c",
            program: || Command::new(&*C_DRIVER),
            can: &["apart", "cancel", "drop", "exact_cancel", "fork", "release_twice"],
            setup: "cargo builds its library, the test itself compiles it: it needs gcc",
            turns: None,
        },
        Language {
            name: "node",
            program: node,
            can: &["block", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make build-node`, or name another Node: FENCELOCK_NODE=/path/to/node",
            turns: None,
        },
        Language {
            name: "go",
            program: || Command::new(built("go/driver")),
            can: &["apart", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make setup`, which builds it",
            turns: Some(Turns::Library),
        },
        Language {
            name: "jvm",
            program: || java("jvm", "Driver"),
            can: &["apart", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make setup`, which builds it with Maven",
            turns: Some(Turns::Library),
        },
        Language {
            name: "ruby",
            program: ruby,
            can: &["apart", "cancel", "discard", "fork", "release_twice"],
            setup: "run `make setup`, which builds its native library",
            turns: Some(Turns::Library),
        },
        node_wasm,
        go_wasm,
        bun,
        deno,
    ]
}

/// Those that run the WebAssembly module.
const fn by_module() -> [Language; 4] {
    [
        Language {
            name: "node-wasm",
            program: || {
                let node = node();
                // Not in the command's own environment: a tool that runs it would not pass that on.
                let mut command = Command::new("env");
                command.arg("FENCELOCK_MODULE=wasm").arg(node.get_program()).args(node.get_args());
                command.arg("node-wasm");
                command
            },
            can: &["block", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make build-node`",
            turns: Some(Turns::Module),
        },
        Language {
            name: "go-wasm",
            program: || {
                let mut go = Command::new(built("go/driver-without-cgo"));
                go.arg("go-wasm");
                go
            },
            can: &["cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make setup`, which builds it",
            turns: Some(Turns::Module),
        },
        Language {
            name: "bun",
            program: || runtime("bun", &["--expose-gc"]),
            can: &["block", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make setup`, which installs it",
            turns: Some(Turns::Module),
        },
        Language {
            name: "deno",
            program: || {
                let options =
                    ["run", "--allow-all", "--unstable-detect-cjs", "--v8-flags=--expose-gc"];
                runtime("deno", &options)
            },
            can: &["block", "cancel", "discard", "exact_cancel", "release_twice"],
            setup: "run `make setup`, which installs it",
            turns: Some(Turns::Module),
        },
    ]
}

/// The driver of Node in another runtime for JavaScript.
fn runtime(name: &str, options: &[&str]) -> Command {
    let mut command = Command::new(built("tools/runtimes/node_modules/.bin").join(name));
    let driver = Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/node.mjs");
    command.args(options).arg(driver).arg(name);
    command
}

static C_DRIVER: LazyLock<PathBuf> = LazyLock::new(|| {
    let sources = ["conformance/drivers/c_driver.c", "conformance/drivers/c_line.c"];
    fencelock_testserver::compile("c_driver", "gcc", &["-std=c11"], &sources)
});

/// The options by which Ruby finds the gem `ffi` without `RubyGems`, which takes half of a driver's start.
/// There are none if Ruby doesn't tell them: the driver then says what is missing.
static WITHOUT_GEMS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let options = r#"puts "--disable-gems", $LOAD_PATH.map { |folder| "-I#{folder}" }"#;
    let told = Command::new("ruby").args(["-rffi", "-rlogger", "-e", options]).output();
    let told = told.map(|told| told.stdout).unwrap_or_default();
    String::from_utf8_lossy(&told).lines().map(str::to_owned).collect()
});

fn ruby() -> Command {
    let mut ruby = Command::new("ruby");
    ruby.args(&*WITHOUT_GEMS).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/ruby.rb"));
    ruby
}

/// redis-py's own lock, on the same keys.
pub const REDIS_PY: Language = Language {
    name: "redis-py",
    program: || python("redis_py.py"),
    can: &[],
    setup: PYTHON_SETUP,
    turns: None,
};

/// kazoo's own lock, on the same nodes.
pub const KAZOO: Language = Language {
    name: "kazoo",
    program: || python("kazoo_lock.py"),
    can: &[],
    setup: PYTHON_SETUP,
    turns: None,
};

/// Curator's own lock, on the same nodes.
pub const CURATOR: Language = Language {
    name: "curator",
    program: || java("curator", "CuratorDriver"),
    can: &[],
    setup: "run `make setup`, which builds it with Maven",
    turns: None,
};

/// The drivers of other libraries.
pub(crate) const FOREIGN: [&Language; 3] = [&REDIS_PY, &KAZOO, &CURATOR];

/// A class that Maven has compiled.
fn java(folder: &str, class: &str) -> Command {
    // The libraries come first, as in the archive of their classes.
    let class_path = format!("{0}/lib/*:{0}/classes", built(folder).display());
    // Cargo's library path would have JNA load an old debug build in place of the library in the jar.
    let mut java = Command::new("env");
    java.args(["-u", "LD_LIBRARY_PATH", "java"]);
    // `scripts/build/jvm.sh` writes it for a driver that starts often. Java does without one that is old.
    let archive = built(folder).join("classes.jsa");
    if archive.exists() {
        java.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
    }
    // It ends long before HotSpot's second compiler would pay.
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Xshare:auto",
        "-cp",
        &class_path,
        class,
    ]);
    java
}

/// What `make setup` has built.
fn built(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name)
}

/// What the driver of synchronous Python can do, whichever release it drives.
const PYTHON_SYNC_CAN: &[&str] =
    &["apart", "block", "cancel", "discard", "fork", "read_files", "release_twice"];

/// The last release in Python, if its interpreter is named: servers and stores are shared by old
/// clients and new ones for as long as a team updates.
pub static LAST_RELEASE: Language = Language {
    name: "last-release",
    program: || {
        let mut driver = driver_of(last_release().unwrap_or_default(), "python_sync.py");
        driver.arg("last-release");
        driver
    },
    can: PYTHON_SYNC_CAN,
    setup: "install it into an environment of its own: FENCELOCK_LAST_RELEASE=/path/to/python",
    turns: None,
};

/// The Python that has the last release, by `FENCELOCK_LAST_RELEASE`.
pub(crate) fn last_release() -> Option<PathBuf> {
    std::env::var_os("FENCELOCK_LAST_RELEASE").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// How to get what the drivers in Python need.
pub const PYTHON_SETUP: &str = "run `make setup` for a .venv with the packages fencelock and redis, or \
                            name another Python that has them: FENCELOCK_PYTHON=/path/to/python";

/// A driver in Python, in the environment that has fencelock and redis-py.
pub fn python(driver: &str) -> Command {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let python = std::env::var_os("FENCELOCK_PYTHON")
        .map_or_else(|| here.join("../.venv/bin/python"), PathBuf::from);
    driver_of(python, driver)
}

fn driver_of(python: PathBuf, driver: &str) -> Command {
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers").join(driver));
    command
}

fn node() -> Command {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(std::env::var_os("FENCELOCK_NODE").unwrap_or("node".into()));
    // A lease is discarded by collecting it.
    command.arg("--expose-gc").arg(here.join("drivers/node.mjs"));
    command
}
