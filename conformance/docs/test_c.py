"""Installs the C library into a fresh prefix, and builds and runs what its users would.

These tests need Rust, the C toolchain and Redis, but not the Python package.
"""

from __future__ import annotations

import os
import re
import shlex
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
import trustme
from pages import ROOT, marked
from programs import (
    PYTHON,
    ExitError,
    build,
    free_port,
    interrupt_worker,
    run,
    rust_program,
    server,
    write_files,
)

C = ROOT / "bindings/c"
INSTALL = ROOT / "scripts/install/c-library.sh"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
MAJOR, MINOR = map(int, VERSION.split(".")[:2])
CLAIMED = {f"examples/{name}" for name in marked("examples/") if name.endswith((".c", ".cpp"))}
CLAIMED.add("readme/lock.c")
# This example runs until it is stopped.
WORKER = "examples/stopping.c"
# This example outlives the process that is started.
DAEMON = "examples/daemon.c"
# The examples that a page shows or links to.
PROGRAMS = sorted(
    {f"examples/{file.name}" for file in C.glob("examples/*") if file.suffix in (".c", ".cpp")}
    - {WORKER, DAEMON}
)
# Libraries that an example needs besides fencelock.
LIBRARIES = {"examples/fenced.c": ["-lhiredis"], "examples/checkout.cpp": ["-lhiredis"]}
STRICT = ["-Wall", "-Wextra", "-Wpedantic", "-Werror"]
CHECK_SYNTAX = [*STRICT, "-fsyntax-only", f"-I{ROOT}/include"]
STANDARDS = {".c": ["-std=c23", "-D_GNU_SOURCE"], ".cpp": ["-std=c++23"]}
COMPILERS = {
    "gcc": {".c": "gcc", ".cpp": "g++"},
    "clang": {".c": "clang-22", ".cpp": "clang++-22"},
}
# Each header gets both compilers. Clang builds the other programs only in the long tests.
BOTH_COMPILERS = ["examples/lock.c", "examples/lock.cpp"]
BUILDS = [
    pytest.param(name, by, marks=[] if by == "gcc" or name in BOTH_COMPILERS else pytest.mark.long)
    for name in [*PROGRAMS, "tests/layer.cpp"]
    for by in COMPILERS
]


class Prefix:
    """A folder in which the library is installed."""

    def __init__(self, folder: Path) -> None:
        build([INSTALL], env={"PREFIX": str(folder)})
        self.folder = folder
        self.static = folder / "lib/libfencelock.a"
        # The commands that docs/languages/c.md puts before a program.
        self.tsan = ["env", f"TSAN_OPTIONS=suppressions={folder}/share/fencelock/tsan.supp"]
        self.valgrind = ["valgrind", "--error-exitcode=66", "--leak-check=full", "--num-callers=50"]
        self.valgrind.append(f"--suppressions={folder}/share/fencelock/valgrind.supp")

    def pkg_config(self, *arguments: str) -> list[str]:
        path = {"PKG_CONFIG_PATH": str(self.folder / "lib/pkgconfig")}
        return shlex.split(run(["pkg-config", *arguments, "fencelock"], env=path))

    def compile(self, source: Path, into: Path, *link: str | Path, by: str = "gcc") -> Path:
        flags = [*STANDARDS[source.suffix], *STRICT, *self.pkg_config("--cflags")]
        program = into / source.stem
        build([COMPILERS[by][source.suffix], *flags, source, "-o", program, *link])
        return program

    def run(self, url: str, *command: str | Path, folder: Path | None = None) -> str:
        env = {"FENCELOCK_URL": url, "LD_LIBRARY_PATH": str(self.folder / "lib")}
        # Valgrind takes 6 s of CPU for one lock, which is most of a minute beside a build.
        return (build if command[0] == "valgrind" else run)(command, folder, env)


@pytest.fixture(scope="session")
def prefix(tmp_path_factory: pytest.TempPathFactory) -> Prefix:
    return Prefix(tmp_path_factory.mktemp("prefix"))


@pytest.fixture(scope="session")
def other_rust_library(tmp_path_factory: pytest.TempPathFactory) -> Path:
    library = tmp_path_factory.mktemp("other") / "libother.a"
    source = C / "tests/beside/other.rs"
    build(["rustc", "--edition=2024", "--crate-type=staticlib", "-o", library, source])
    return library


@pytest.mark.parametrize(("name", "compiler"), BUILDS)
def test_program_builds_by_pkg_config(
    name: str, compiler: str, prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    libraries = [*prefix.pkg_config("--libs"), *LIBRARIES.get(name, [])]
    program = prefix.compile(C / name, tmp_path, *libraries, by=compiler)
    (tmp_path / "password.txt").write_text("the server accepts any password\n")
    prefix.run(redis_url, program, folder=tmp_path)


@pytest.mark.parametrize("compiler", ["gcc", pytest.param("clang", marks=pytest.mark.long)])
def test_examples_build_by_cmake(
    compiler: str, prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    build(
        ["cmake", "-S", C / "examples", "-B", tmp_path, f"-DCMAKE_PREFIX_PATH={prefix.folder}"],
        env={"CC": COMPILERS[compiler][".c"], "CXX": COMPILERS[compiler][".cpp"]},
    )
    build(["cmake", "--build", tmp_path, "--parallel", "2"])
    for name in ("lock", "events", "lock_cpp", "lock_static"):
        # No LD_LIBRARY_PATH: CMake writes the library's folder into the program.
        run([tmp_path / name], env={"FENCELOCK_URL": redis_url})


def test_cmake_targets_ask_for_cpp20(prefix: Prefix, tmp_path: Path) -> None:
    project = f"""
        cmake_minimum_required(VERSION 4.4)
        project(x CXX)
        set(CMAKE_CXX_STANDARD 17)
        set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
        find_package(fencelock REQUIRED)
        foreach(target fencelock static)
          add_library(with_${{target}} OBJECT {C}/examples/lock.cpp)
          target_link_libraries(with_${{target}} PRIVATE fencelock::${{target}})
        endforeach()
    """
    (tmp_path / "CMakeLists.txt").write_text(project)
    build(["cmake", "-S", tmp_path, "-B", tmp_path, f"-DCMAKE_PREFIX_PATH={prefix.folder}"])
    build(["cmake", "--build", tmp_path])


def test_cmake_targets_link_in_a_project_without_cpp(prefix: Prefix, tmp_path: Path) -> None:
    targets = f"""
        add_executable(first {C}/examples/first.c)
        target_link_libraries(first PRIVATE fencelock::static)
    """
    find_package("", prefix, tmp_path, targets)
    build(["cmake", "--build", tmp_path])
    run([tmp_path / "first"], env={"FENCELOCK_URL": "memory:"})


@pytest.mark.parametrize(
    ("language", "source", "other"), [("C", "first.c", "CXX"), ("CXX", "lock.cpp", "C")]
)
def test_cmake_targets_allow_a_subproject_in_the_other_language(
    language: str, source: str, other: str, prefix: Prefix, tmp_path: Path
) -> None:
    project = f"""
        cmake_minimum_required(VERSION 4.4)
        project(x {language})
        find_package(fencelock REQUIRED)
        add_executable(app {C}/examples/{source})
        target_link_libraries(app PRIVATE fencelock::fencelock)
        add_subdirectory(other)
    """
    files = {"CMakeLists.txt": project, "other/CMakeLists.txt": f"project(other {other})"}
    write_files(tmp_path, files)
    build(["cmake", "-S", tmp_path, "-B", tmp_path, f"-DCMAKE_PREFIX_PATH={prefix.folder}"])


@pytest.mark.parametrize("target", ["fencelock::fencelock", "fencelock::static"])
def test_meson_links_through_the_cmake_files(
    target: str, prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    meson = Path(build([ROOT / "scripts/setup/tool.sh", "meson"]).splitlines()[-1]) / "bin/meson"
    project = f"""
        project('x', 'c', default_options: ['c_std=c23'])
        fencelock = dependency('fencelock', method: 'cmake', modules: ['{target}'])
        executable('lock', 'lock.c', dependencies: fencelock)
    """
    write_files(tmp_path, {"meson.build": project, "lock.c": marked()["readme/lock.c"]})
    options = ["--fatal-meson-warnings", f"--cmake-prefix-path={prefix.folder}"]
    build([meson, "setup", *options, "build"], tmp_path)
    build([meson, "compile", "-C", "build"], tmp_path)
    assert prefix.run(redis_url, tmp_path / "build/lock") == "paying the invoice\n"
    is_shared = "libfencelock.so" in run(["readelf", "--dynamic", tmp_path / "build/lock"])
    assert is_shared == (target == "fencelock::fencelock")


@pytest.mark.parametrize("command", ["g++", "clang++-22 -std=c++20"])
def test_cpp_header_compiles_as_cpp20(command: str) -> None:
    build([*command.split(), *CHECK_SYNTAX, C / "tests/templates.cpp"])


def test_cpp_header_names_its_standard_to_an_older_one() -> None:
    with pytest.raises(ExitError, match=r"#error .*needs C\+\+20"):
        build(["g++", "-std=c++17", "-E", "-o", os.devnull, ROOT / "include/fencelock.hpp"])


@pytest.mark.parametrize("command", ["gcc -std=c99", "g++ -std=c++11 -xc++"])
def test_c_header_compiles_with_older_standards(command: str) -> None:
    build([*command.split(), *CHECK_SYNTAX, C / "examples/first.c"])


@pytest.fixture
def tls_url(tmp_path: Path) -> Iterator[str]:
    """A Redis with TLS, and with the cipher that valgrind misreads."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    own = tmp_path / "server.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(own)
    port = free_port()
    options = ["--tls-cert-file", str(own), "--tls-key-file", str(own), "--tls-auth-clients", "no"]
    with server("--tls-port", str(port), "--tls-ciphersuites", "TLS_AES_256_GCM_SHA384", *options):
        yield f"rediss://127.0.0.1:{port}?tls_ca={tmp_path}/ca.pem"


@pytest.fixture(params=["redis", "file"])
def store_url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "file":
        return f"file:{tmp_path}/locks.db"
    # Looking up a host's name starts one more thread.
    return str(request.getfixturevalue("redis_url")).replace("127.0.0.1", "localhost")


@pytest.fixture
def readme_source(tmp_path: Path) -> Path:
    (tmp_path / "lock.c").write_text(marked()["readme/lock.c"])
    return tmp_path / "lock.c"


def run_checked(prefix: Prefix, url: str, *command: str | Path) -> str:
    """Runs the README's program under a checker, whose own exit status is 66."""
    try:
        return prefix.run(url, *command)
    except ExitError as error:
        # On a busy machine, a checker can outlast the example's timeouts. That path is clean, too.
        if not re.search(r"(?s)exited with (1:.*a longer timeout|5:.* in time)", str(error)):
            raise
        return str(error)


@pytest.mark.parametrize("library", ["shared", "static"])
def test_readme_example_is_clean_under_valgrind(
    library: str, prefix: Prefix, store_url: str, readme_source: Path, tmp_path: Path
) -> None:
    link = prefix.pkg_config("--libs") if library == "shared" else [str(prefix.static), "-lm"]
    program = prefix.compile(readme_source, tmp_path, *link)
    output = run_checked(prefix, store_url, *prefix.valgrind, program)
    assert "ERROR SUMMARY: 0 errors" in output
    assert "suppressed: 0 from 0" not in output


@pytest.mark.parametrize("library", ["shared", "static"])
def test_tls_is_clean_under_valgrind(
    library: str, prefix: Prefix, tls_url: str, tmp_path: Path
) -> None:
    link = prefix.pkg_config("--libs") if library == "shared" else [str(prefix.static), "-lm"]
    program = prefix.compile(C / "tests/repeating.c", tmp_path, *link)
    assert "ERROR SUMMARY: 0 errors" in prefix.run(tls_url, *prefix.valgrind, program)


def test_readme_example_is_clean_under_thread_sanitizer(
    prefix: Prefix, store_url: str, readme_source: Path, tmp_path: Path
) -> None:
    link = ["-fsanitize=thread", *prefix.pkg_config("--libs")]
    program = prefix.compile(readme_source, tmp_path, *link)
    assert "ThreadSanitizer" not in run_checked(prefix, store_url, *prefix.tsan, program)


def test_suppressions_hide_no_uninitialised_value_in_a_callback(
    prefix: Prefix, tmp_path: Path
) -> None:
    program = prefix.compile(C / "tests/mistakes.c", tmp_path, *prefix.pkg_config("--libs"))
    with pytest.raises(ExitError, match=r"uninitialised value.*\n.* at .*mistaken_callback"):
        prefix.run("memory:", *prefix.valgrind, program)


def test_suppressions_hide_no_race_in_a_callback(prefix: Prefix, tmp_path: Path) -> None:
    link = ["-fsanitize=thread", *prefix.pkg_config("--libs")]
    program = prefix.compile(C / "tests/mistakes.c", tmp_path, *link)
    with pytest.raises(ExitError, match="Location is global 'unguarded'"):
        prefix.run("memory:", *prefix.tsan, program)


def test_readme_example_works_only_under_its_lock(
    prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    source = tmp_path / "lock.c"
    # The example makes a single attempt, so that it doesn't wait for the taken lock below.
    source.write_text(marked()["readme/lock.c"].replace("5000", "0"))
    program = prefix.compile(source, tmp_path, *prefix.pkg_config("--libs"))
    assert prefix.run(redis_url, program) == "paying the invoice\n"
    with pytest.raises(ExitError, match='lock "invoice-17"') as failure:
        prefix.run(redis_url, rust_program("fencelock"), "run", "invoice-17", "--", program)
    assert "paying" not in str(failure.value)


def test_a_length_from_sizeof_is_reported_without_a_log(prefix: Prefix, tmp_path: Path) -> None:
    source, code = tmp_path / "slip.c", marked()["examples/first.c"]
    source.write_text(code.replace("FENCELOCK_AUTO_LENGTH", 'sizeof "invoice-17"'))
    program = prefix.compile(source, tmp_path, *prefix.pkg_config("--libs"))
    assert '"invoice-17" includes a NUL' in prefix.run("memory:", program)


def test_make_install_calls_cargo_once(redis_url: str, tmp_path: Path) -> None:
    # Each call would compile the core, as the library and the command differ in their features.
    host = run(["rustc", "--print", "host-tuple"]).strip()
    (tmp_path / host).mkdir()
    (tmp_path / host / "debug").symlink_to(os.environ["FENCELOCK_PREBUILT"])
    (tmp_path / "cargo").write_text(f'#!/bin/sh\necho "$*" >>{tmp_path}/calls\n')
    (tmp_path / "cargo").chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(tmp_path)}
    env |= {"FENCELOCK_PROFILE": "dev", "FENCELOCK_PREBUILT": ""}
    build(["make", "install", f"PREFIX={tmp_path}/prefix"], ROOT, env)
    (call,) = (tmp_path / "calls").read_text().splitlines()
    assert {"fencelock-c", "fencelock-cli"} <= set(call.split())
    assert (tmp_path / "prefix/lib/libfencelock.so").is_file()
    run([tmp_path / "prefix/bin/fencelock", "run", "a", "--url", redis_url, "--", "true"])


def find_package(version: str, prefix: Prefix, project: Path, targets: str = "") -> None:
    (project / "CMakeLists.txt").write_text(
        "cmake_minimum_required(VERSION 4.4)\nproject(x C)\n"
        f"find_package(fencelock {version} REQUIRED)\n{targets}"
    )
    build(["cmake", "-S", project, "-B", project, f"-DCMAKE_PREFIX_PATH={prefix.folder}"])


def test_cmake_accepts_the_installed_version(prefix: Prefix, tmp_path: Path) -> None:
    find_package(f"{MAJOR}.{MINOR}", prefix, tmp_path)


@pytest.mark.parametrize("version", [f"{MAJOR}.{MINOR + 1}", f"{MAJOR + 1}.0"])
def test_cmake_refuses_a_later_version(version: str, prefix: Prefix, tmp_path: Path) -> None:
    with pytest.raises(ExitError, match=r"requested\s+version"):
        find_package(version, prefix, tmp_path)


def test_static_library_exports_only_our_functions(prefix: Prefix) -> None:
    listing = run(["nm", "--extern-only", "--defined-only", "--format=just-symbols", prefix.static])
    exported = sorted(line for line in listing.splitlines() if line and not line.endswith(":"))
    assert exported == (C / "symbols.txt").read_text().split()


@pytest.mark.parametrize("sqlite", ["-l:libsqlite3.a -lm", "-lsqlite3"], ids=["static", "shared"])
@pytest.mark.parametrize("ours", ["first", "last"])
def test_static_library_links_beside_sqlite_and_other_rust(
    ours: str, sqlite: str, prefix: Prefix, other_rust_library: Path, redis_url: str, tmp_path: Path
) -> None:
    archives = [prefix.static, other_rust_library][:: 1 if ours == "first" else -1]
    system = [*sqlite.split(), *prefix.pkg_config("--static", "--libs-only-l")[1:]]
    program = prefix.compile(C / "tests/beside.c", tmp_path, f"-I{C}/tests", *archives, *system)
    run([program], env={"FENCELOCK_URL": redis_url})


def test_worker_finishes_and_releases_at_sigterm(
    prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    worker = prefix.compile(C / WORKER, tmp_path, prefix.static, "-lm", "-lpthread", "-ldl")
    probe = Path(__file__).with_name("is_free.c")
    is_free = prefix.compile(probe, tmp_path, *prefix.pkg_config("--libs"))
    interrupt_worker([worker], tmp_path, redis_url)
    prefix.run(redis_url, is_free, "send-invoices")


def test_daemon_keeps_its_lock_through_fork_and_exec(
    prefix: Prefix, redis_url: str, tmp_path: Path
) -> None:
    daemon = prefix.compile(C / DAEMON, tmp_path, *prefix.pkg_config("--libs"))
    # Each line follows an adoption, and a second start needs the release of the first.
    for _ in range(2):
        assert prefix.run(redis_url, daemon) == "started\nrestarted\n"


def test_install_honours_destdir(tmp_path: Path) -> None:
    places = {"PREFIX": "/opt/x", "LIBDIR": "/opt/x/lib/here", "DESTDIR": str(tmp_path)}
    build([INSTALL], env=places)
    for name in ("lib/here/libfencelock.so.0", "lib/here/libfencelock.a", "include/fencelock.hpp"):
        assert (tmp_path / "opt/x" / name).exists()
    assert str(tmp_path) not in (tmp_path / "opt/x/lib/here/pkgconfig/fencelock.pc").read_text()


def test_ctypes_example_runs(prefix: Prefix, redis_url: str) -> None:
    prefix.run(redis_url, *PYTHON, C / "examples/ffi.py")
