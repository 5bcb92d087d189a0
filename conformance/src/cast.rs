//! The list of languages, and how the driver of each is started.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::driver::Language;

/// Returns all languages. To add one, write its driver and list it here.
///
/// The caller supplies the two Rust drivers, as Cargo gives their paths only to this package's
/// tests.
#[expect(clippy::too_many_lines, reason = "it is a table")]
pub const fn languages(
    rust_async: fn() -> Command,
    rust_blocking: fn() -> Command,
) -> [Language; 13] {
    let [node_wasm, go_wasm, bun, deno] = wasm_languages();
    [
        Language {
            name: "rust-async",
            program: rust_async,
            capabilities: &["apart", "block", "cancel", "drop", "exact_cancel"],
            setup_hint: "cargo builds it",
            is_wasm: false,
        },
        Language {
            name: "rust-blocking",
            program: rust_blocking,
            capabilities: &[
                "apart",
                "cancel",
                "drop",
                "each_loss",
                "exact_cancel",
                "fork",
                "read_files",
                "release_twice",
            ],
            setup_hint: "cargo builds it",
            is_wasm: false,
        },
        Language {
            name: "python-sync",
            program: || python("python_sync.py"),
            capabilities: PYTHON_SYNC_CAPABILITIES,
            setup_hint: PYTHON_SETUP,
            is_wasm: false,
        },
        Language {
            name: "python-aio",
            program: || python("python_aio.py"),
            capabilities: &[
                "block",
                "cancel",
                "discard",
                "each_loss",
                "exact_cancel",
                "fork",
                "release_twice",
            ],
            setup_hint: PYTHON_SETUP,
            is_wasm: false,
        },
        Language {
            name: "c",
            program: || Command::new(&*C_DRIVER),
            capabilities: &[
                "apart",
                "cancel",
                "drop",
                "each_loss",
                "exact_cancel",
                "fork",
                "release_twice",
            ],
            setup_hint: "cargo builds its library, the test itself compiles it: it needs cc",
            is_wasm: false,
        },
        Language {
            name: "node",
            program: node,
            capabilities: JS_CAPABILITIES,
            setup_hint: "run `make build-node`, or name another Node: FENCELOCK_NODE=/path/to/node",
            is_wasm: false,
        },
        Language {
            name: "go",
            program: || Command::new(artifact("go/driver")),
            capabilities: &["apart", "cancel", "discard", "exact_cancel", "release_twice"],
            setup_hint: "run `make setup`, which builds it",
            is_wasm: false,
        },
        Language {
            name: "jvm",
            program: || java("jvm", "Driver"),
            capabilities: &[
                "apart",
                "cancel",
                "discard",
                "each_loss",
                "exact_cancel",
                "release_twice",
            ],
            setup_hint: "run `make setup`, which builds it with Maven",
            is_wasm: false,
        },
        Language {
            name: "ruby",
            program: ruby,
            capabilities: &["apart", "cancel", "discard", "each_loss", "fork", "release_twice"],
            setup_hint: "run `make setup`, which builds its native library",
            is_wasm: false,
        },
        node_wasm,
        go_wasm,
        bun,
        deno,
    ]
}

/// The capabilities of Node's driver, in every JavaScript runtime.
const JS_CAPABILITIES: &[&str] = &["block", "cancel", "discard", "exact_cancel", "release_twice"];

/// The languages that run the WebAssembly module.
const fn wasm_languages() -> [Language; 4] {
    [
        Language {
            name: "node-wasm",
            program: || {
                let node = node();
                // Set through `env`: `Driver::start_under` keeps a command's arguments, but not its
                // environment.
                let mut command = Command::new("env");
                command.arg("FENCELOCK_MODULE=wasm").arg(node.get_program()).args(node.get_args());
                command.arg("node-wasm");
                command
            },
            capabilities: JS_CAPABILITIES,
            setup_hint: "run `make build-node`",
            is_wasm: true,
        },
        Language {
            name: "go-wasm",
            program: || {
                let mut go = Command::new(artifact("go/driver-without-cgo"));
                go.arg("go-wasm");
                go
            },
            capabilities: &["cancel", "discard", "exact_cancel", "release_twice"],
            setup_hint: "run `make setup`, which builds it",
            is_wasm: true,
        },
        Language {
            name: "bun",
            program: || js_runtime("bun", &["--expose-gc"]),
            capabilities: JS_CAPABILITIES,
            setup_hint: "run `make setup`, which installs it",
            is_wasm: true,
        },
        Language {
            name: "deno",
            program: || {
                let options =
                    ["run", "--allow-all", "--unstable-detect-cjs", "--v8-flags=--expose-gc"];
                js_runtime("deno", &options)
            },
            capabilities: JS_CAPABILITIES,
            setup_hint: "run `make setup`, which installs it",
            is_wasm: true,
        },
    ]
}

/// Runs Node's driver in another JavaScript runtime.
fn js_runtime(name: &str, options: &[&str]) -> Command {
    let mut command = Command::new(artifact("tools/runtimes/node_modules/.bin").join(name));
    let driver = Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/node.mjs");
    command.args(options).arg(driver).arg(name);
    command
}

static C_DRIVER: LazyLock<PathBuf> = LazyLock::new(|| {
    let sources = ["conformance/drivers/c_driver.c", "conformance/drivers/c_line.c"];
    fencelock_testserver::compile("c_driver", "cc", &["-std=c23"], &sources)
});

/// Options that let Ruby find the `ffi` gem without `RubyGems`, which takes half of the startup
/// time. Empty if Ruby can't load the gem; the driver then reports what is missing.
static RUBY_OPTIONS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let options = r#"puts "--disable-gems", $LOAD_PATH.map { |folder| "-I#{folder}" }"#;
    let output = Command::new("ruby").args(["-rffi", "-rlogger", "-e", options]).output();
    let output = output.map_or_default(|output| output.stdout);
    String::from_utf8_lossy(&output).lines().map(str::to_owned).collect()
});

fn ruby() -> Command {
    let mut ruby = Command::new("ruby");
    ruby.args(&*RUBY_OPTIONS).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers/ruby.rb"));
    ruby
}

/// redis-py's own lock, on the same keys.
pub const REDIS_PY: Language = Language {
    name: "redis-py",
    program: || python("redis_py.py"),
    capabilities: &[],
    setup_hint: PYTHON_SETUP,
    is_wasm: false,
};

/// kazoo's own lock, on the same nodes.
pub const KAZOO: Language = Language {
    name: "kazoo",
    program: || python("kazoo_lock.py"),
    capabilities: &[],
    setup_hint: PYTHON_SETUP,
    is_wasm: false,
};

/// Curator's own lock, on the same nodes.
pub const CURATOR: Language = Language {
    name: "curator",
    program: || java("curator", "CuratorDriver"),
    capabilities: &[],
    setup_hint: "run `make setup`, which builds it with Maven",
    is_wasm: false,
};

/// The drivers of other libraries.
pub(crate) const FOREIGN: [&Language; 3] = [&REDIS_PY, &KAZOO, &CURATOR];

/// Runs a Java class that Maven has compiled.
fn java(folder: &str, class: &str) -> Command {
    // The libraries come first, to match the class path of the class-data archive.
    let class_path = format!("{0}/lib/*:{0}/classes", artifact(folder).display());
    // Cargo's library path would have JNA load an old debug build in place of the library in the
    // jar.
    let mut java = Command::new("env");
    java.args(["-u", "LD_LIBRARY_PATH", "java"]);
    // `scripts/build/jvm.sh` writes this archive to speed up startup. Java ignores a stale one.
    let archive = artifact(folder).join("classes.jsa");
    if archive.exists() {
        java.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
    }
    // A driver exits long before HotSpot's optimizing compiler would pay off.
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

/// Returns the path of an artifact that `make setup` has built.
fn artifact(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name)
}

/// The capabilities of the synchronous Python driver, with the current or the last release.
const PYTHON_SYNC_CAPABILITIES: &[&str] =
    &["apart", "block", "cancel", "discard", "each_loss", "fork", "read_files", "release_twice"];

/// The last release's Python package, used if `FENCELOCK_LAST_RELEASE` is set. Old and new clients
/// share servers and files during a rolling upgrade.
pub static LAST_RELEASE: Language = Language {
    name: "last-release",
    program: || {
        let mut driver = python_driver(last_release().unwrap_or_default(), "python_sync.py");
        driver.arg("last-release");
        driver
    },
    capabilities: PYTHON_SYNC_CAPABILITIES,
    setup_hint: "install it into an environment of its own: FENCELOCK_LAST_RELEASE=/path/to/python",
    is_wasm: false,
};

/// Returns the interpreter that `FENCELOCK_LAST_RELEASE` names.
pub(crate) fn last_release() -> Option<PathBuf> {
    std::env::var_os("FENCELOCK_LAST_RELEASE").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The hint shown when a Python driver fails to start.
pub const PYTHON_SETUP: &str = "run `make setup` for a .venv with the packages fencelock and redis, or \
                            name another Python that has them: FENCELOCK_PYTHON=/path/to/python";

/// Runs a Python driver in the environment that has fencelock and redis-py.
pub fn python(driver: &str) -> Command {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let python = std::env::var_os("FENCELOCK_PYTHON")
        .map_or_else(|| here.join("../.venv/bin/python"), PathBuf::from);
    python_driver(python, driver)
}

fn python_driver(python: PathBuf, driver: &str) -> Command {
    let mut command = Command::new(python);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("drivers").join(driver));
    command
}

fn node() -> Command {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(std::env::var_os("FENCELOCK_NODE").unwrap_or("node".into()));
    // The driver discards a lease by running the garbage collector.
    command.arg("--expose-gc").arg(here.join("drivers/node.mjs"));
    command
}
