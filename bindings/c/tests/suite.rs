//! Tests the C library from C. Each program of this folder runs against a real server. The module
//! `ci` has what needs more than `cc`: the same programs with the address, leak and
//! undefined-behaviour sanitizers, and with `FENCELOCK_LONG=1` also under valgrind.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use fencelock_testserver::report::HANG_LIMIT;
use fencelock_testserver::{TestServer, compile, create_dir, start_child};

const HERE: &str = env!("CARGO_MANIFEST_DIR");

/// Runs a program against a server of its own, and kills it after `limit`.
fn run(mut command: Command, name: &str, limit: Duration) {
    let (server, folder) = (TestServer::start(), create_dir());
    let log = File::create(folder.join("log")).unwrap();
    command.env("FENCELOCK_URL", server.url()).stdout(log.try_clone().unwrap()).stderr(log);
    // This program injects hundreds of panics, and each backtrace would take hundreds of writes.
    if name == "every" {
        command.env("RUST_BACKTRACE", "0");
    }
    let (mut child, begun) = (start_child(command).unwrap(), Instant::now());
    while child.try_wait().unwrap().is_none() && begun.elapsed() < limit {
        std::thread::sleep(Duration::from_millis(10));
    }
    child.kill().unwrap();
    let (status, log) = (child.wait().unwrap(), std::fs::read(folder.join("log")).unwrap());
    std::fs::remove_dir_all(folder).unwrap();
    let log = String::from_utf8_lossy(&log);
    assert!(status.success(), "{name}: {status} after {:?}\n{log}", begun.elapsed());
}

/// Compiles and runs a program of this folder.
fn program(name: &str, arguments: &[&str]) {
    let source = format!("bindings/c/tests/{name}.c");
    let mut command = Command::new(compile(name, "cc", &["-std=c23", "-O0"], &[&source]));
    command.args(arguments);
    run(command, name, HANG_LIMIT);
}

/// Runs a test with the path of a file in a new folder.
fn with_file(test: impl FnOnce(&str)) {
    let folder = create_dir();
    test(folder.join("report").to_str().unwrap());
    std::fs::remove_dir_all(folder).unwrap();
}

/// Declares a test for each program, which calls the `program` of the surrounding module.
macro_rules! test_each_program {
    () => {
        #[test]
        fn basic_functions_work() {
            program("basics", &[]);
        }

        #[test]
        fn event_loops_get_each_event_once() {
            program("events", &[]);
        }

        #[test]
        fn calls_complete_on_the_thread_or_by_an_event() {
            program("on_thread", &[]);
        }

        #[test]
        fn one_lease_answers_for_several_locks() {
            program("sets", &[]);
        }

        #[test]
        fn measurements_and_log_fields_reach_callbacks() {
            program("measurements", &[]);
        }

        #[test]
        fn misuse_and_panics_are_errors_in_every_export() {
            with_file(|path| program("every", &[&format!("{HERE}/symbols.txt"), path]));
        }

        #[test]
        fn leases_are_passed_on_and_leaders_followed() {
            program("passing", &[]);
        }

        #[test]
        fn fenced_calls_and_files_take_any_bytes() {
            with_file(|path| program("fenced", &[path]));
        }

        #[test]
        fn credentials_come_from_a_callback_or_a_source() {
            program("credentials", &[]);
        }

        #[test]
        fn the_safety_options_reach_the_engine() {
            let policy = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
            let evicting = fencelock_testserver::TestServer::start_with(&policy);
            program("safety", &[&evicting.url()]);
        }

        #[test]
        fn the_library_takes_and_raises_no_signal() {
            program("signals", &[]);
        }

        #[test]
        fn threads_share_clients_and_leases() {
            program("threads", &[]);
        }

        #[test]
        fn a_forked_child_uses_its_parents_client_and_not_its_leases() {
            program("fork", &[]);
        }

        #[test]
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        fn an_exit_frees_a_lock_only_after_the_last_write() {
            program("exits", &[]);
        }
    };
}

test_each_program!();

#[test]
fn header_constants_match_the_list_of_errors() {
    let root = Path::new(HERE).join("../..");
    let header = std::fs::read_to_string(root.join("include/fencelock.h")).unwrap();
    let list = std::fs::read_to_string(root.join("conformance/errors.toml")).unwrap();
    let list: toml::Table = list.parse().unwrap();
    for (kind, prefix, others) in [("kind", "FENCELOCK_", 0), ("loss", "FENCELOCK_LOSS_", 1)] {
        let entries = list[kind].as_table().unwrap();
        for (name, entry) in entries {
            let define = format!("#define {prefix}{} {}\n", name.to_uppercase(), entry["code"]);
            assert!(header.contains(&define), "{define}");
            let c = entry["c"].as_str().unwrap();
            assert_eq!(c, format!("{prefix}{}", name.to_uppercase()));
        }
        if kind == "loss" {
            let defined = header.matches("#define FENCELOCK_LOSS_").count();
            assert_eq!(defined, entries.len() + others, "the header has reasons of its own");
        }
    }
}

mod ci {
    use std::path::Path;
    use std::process::Command;
    use std::sync::{Mutex, PoisonError};

    use super::{HANG_LIMIT, HERE, compile, run, with_file};

    test_each_program!();

    fn program(name: &str, arguments: &[&str]) {
        let flags = ["-std=c23", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"];
        let source = format!("bindings/c/tests/{name}.c");
        let mut command =
            Command::new(compile(&format!("{name}-sanitized"), "gcc", &flags, &[&source]));
        command.args(arguments);
        run(command, name, HANG_LIMIT);
        if std::env::var_os("FENCELOCK_LONG").is_some_and(|value| value == "1") {
            under_valgrind(name, &source, arguments);
        }
    }

    fn under_valgrind(name: &str, source: &str, arguments: &[&str]) {
        // Run one at a time: in parallel, these slow programs would hit their own timeouts.
        static VALGRIND: Mutex<()> = Mutex::new(());
        let _only_one = VALGRIND.lock().unwrap_or_else(PoisonError::into_inner);
        let mut command = Command::new("valgrind");
        command
            .args(["--quiet", "--error-exitcode=9"])
            // A forked child lacks the parent's threads, so memory that only they refer to looks
            // leaked.
            .arg(if matches!(name, "fork" | "exits") {
                "--leak-check=no"
            } else {
                "--leak-check=full"
            })
            // The engine thread's memory is still in use at exit, so only real leaks count.
            .args([
                "--show-leak-kinds=definite,indirect",
                "--errors-for-leak-kinds=definite,indirect",
            ])
            .arg(compile(&format!("{name}-plain"), "gcc", &["-std=c23"], &[source]))
            .args(arguments);
        // Valgrind slows a program down many times.
        run(command, name, 5 * HANG_LIMIT);
    }

    /// Compiles the programs of the last release with its own headers, and with the current ones.
    #[test]
    fn programs_of_the_last_release_still_work() {
        let script = Path::new(HERE).join("../../scripts/build/released-c.sh");
        let output = Command::new(script).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let folder = std::str::from_utf8(&output.stdout).unwrap().trim_end();
        let released_headers = format!("-I{folder}/include");
        for (compiler, file, standard) in
            [("gcc", "basics.c", "-std=c23"), ("g++", "layer.cpp", "-std=c++23")]
        {
            let source = format!("{folder}/bindings/c/tests/{file}");
            for (version, headers) in [("released", &*released_headers), ("current", "-Iinclude")] {
                let name = format!("released-{file}-with-{version}-headers");
                let program = compile(&name, compiler, &[standard, headers], &[&source]);
                run(Command::new(program), &name, HANG_LIMIT);
            }
        }
    }

    #[test]
    fn exports_match_the_list_of_symbols() {
        let library = compile("symbols", "gcc", &["-std=c23"], &["bindings/c/examples/lock.c"]);
        let library = library.with_file_name("libfencelock.so");
        let output = Command::new("nm")
            .args(["--dynamic", "--defined-only", "--format=just-symbols"])
            .arg(&library)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let mut exported: Vec<_> = std::str::from_utf8(&output.stdout).unwrap().lines().collect();
        exported.sort_unstable();
        let list = std::fs::read_to_string(Path::new(HERE).join("symbols.txt")).unwrap();
        assert_eq!(exported, list.lines().collect::<Vec<_>>(), "see bindings/c/symbols.txt");
    }
}
