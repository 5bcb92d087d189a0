"""The manual's set-up on machines that differ from CI's. Stand-ins replace the builds in Rust."""

from __future__ import annotations

import os
import re
import shutil
import sys
import tarfile
from pathlib import Path

import pytest
from private_server import ROOT
from programs import ExitError, build, run, rust_program, write_files

RUSTUP = "home/.cargo/bin"


class Machine:
    """A copy of the sources, and a PATH with this machine's programs except Rust and Redis."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.clone = folder, folder / "clone"
        parts = "Makefile Cargo.toml scripts demo node include python/pyproject.toml"
        parts += " bindings/c bindings/wasm conformance/testserver"
        listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", *parts.split()]
        for name in run(listing, ROOT).splitlines():
            if (ROOT / name).exists():
                (self.clone / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(ROOT / name, self.clone / name)
        (folder / "bin").mkdir()
        places = map(Path, reversed(os.get_exec_path()))
        programs = {program.name: program for place in places for program in place.glob("*")}
        for name, program in programs.items():
            if not name.startswith(("cargo", "rust", "redis-", "valkey-", "apt-")):
                (folder / "bin" / name).symlink_to(program)

    def add_program(self, name: str, code: str) -> None:
        (self.folder / name).unlink(missing_ok=True)
        write_files(self.folder, {name: f"#!/bin/sh\n{code}\n"})
        (self.folder / name).chmod(0o755)

    def add_rust(self, place: str, version: str) -> None:
        for tool in ("cargo", "rustc"):
            self.add_program(f"{place}/{tool}", f'echo {tool} {version} "$@"')

    def run(self, script: str) -> str:
        variables = [f"PATH={self.folder}/bin", f"HOME={self.folder}/home"]
        variables.append(f"PYTHON={sys.executable}")
        return build(["env", "-i", *variables, "bash", "-ec", script], self.clone)


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


@pytest.mark.parametrize("has_old_rust", [False, True])
def test_rust_is_found_right_after_rustup(machine: Machine, has_old_rust: bool) -> None:
    machine.add_rust(RUSTUP, "1.100.1")
    if has_old_rust:
        machine.add_rust("bin", "1.75.0")
    for script in ("build/demo.sh", "build/all.sh", "setup/setup.sh"):
        machine.add_program(f"clone/scripts/{script}", "")
    machine.add_program("clone/.venv/bin/python", "cargo build")
    for target in ("check", "demo", "model", "sim", "bench"):
        assert set(re.findall(r"cargo (\S+)", machine.run(f"make {target}"))) == {"1.100.1"}
    backend = """cd scripts/release; $PYTHON -c 'import os, pip_backend; os.system("cargo")'"""
    assert machine.run(backend) == "cargo 1.100.1\n"


def test_an_old_rust_is_refused_with_advice(machine: Machine) -> None:
    (oldest,) = re.findall(r'rust-version = "1\.(\d+)"', (ROOT / "Cargo.toml").read_text())
    machine.add_rust("bin", f"1.{int(oldest) - 1}.0")
    machine.add_program("clone/scripts/setup/setup.sh", "mkdir -p target/tools")
    targets = ["model", "sim", "install PREFIX=$HOME", "build-node", "gem", "dist", "test-core"]
    for command in [*(f"make {t}" for t in targets), "$PYTHON scripts/release/pip_backend.py"]:
        with pytest.raises(ExitError, match=rf"Rust 1\.{oldest} or later.*rustup update"):
            machine.run(command)


def test_make_test_runs_the_portable_part_on_macos(machine: Machine) -> None:
    machine.add_rust("bin", "1.100.1")
    machine.add_program("bin/uname", "echo Darwin")
    machine.add_program("bin/redis-server", "")
    machine.add_program("clone/scripts/test/run.sh", 'echo "$@"')
    notice, group = machine.run("make test").splitlines()
    assert "only the portable part" in notice
    assert group == "test-portable"


@pytest.mark.parametrize("place", ["bin", "elsewhere"])
def test_valkey_stands_in_for_redis(machine: Machine, place: str) -> None:
    for name in ("valkey-server", "valkey-cli"):
        machine.add_program(f"{place}/{name}", f"echo {name} ran")
    named = "" if place == "bin" else machine.folder / place / "valkey-server"
    setting = f"export FENCELOCK_REDIS_SERVER={named}"
    script = "scripts/setup/require.sh redis; source scripts/common.sh; redis-server; redis-cli"
    assert machine.run(f"{setting}; {script}") == "valkey-server ran\nvalkey-cli ran\n"
    # A plain `cargo test` has no help from the scripts.
    with pytest.raises(ExitError, match="valkey-server ran"):
        machine.run(f"{setting}; {rust_program('fencelock-testserver')}")


def test_a_clone_has_lf_whatever_git_prefers(tmp_path: Path) -> None:
    names = ["Makefile", "scripts/common.sh", "core/src/protocol/postgres/sql/schema.sql"]
    git = ["git", "-c", "core.autocrlf=true", "cat-file", "--filters"]
    for name in names:
        run(["sh", "-c", '"$@" >"$0"', tmp_path / "file", *git, f":{name}"], ROOT)
        assert b"\r" not in (tmp_path / "file").read_bytes()


def test_make_explains_scripts_with_crlf(machine: Machine) -> None:
    with pytest.raises(ExitError, match="have CRLF line ends"):
        machine.run(r"sed -i 's/$/\r/' Makefile scripts/*/*.sh; make demo")


@pytest.mark.parametrize("libdir", ["lib", "lib/x86_64-linux-gnu/", "./lib64"])
def test_the_c_library_installs_without_gnu_realpath(machine: Machine, libdir: str) -> None:
    machine.add_program("bin/realpath", "exit 1")
    machine.add_program("bin/cargo", "")
    machine.add_program("bin/rustc", "echo note: native-static-libs: -lgcc_s -lc")
    machine.run(f"""
        echo 'int main(void) {{ return 0; }}' >main.c; cc -c main.c
        ar rc libfencelock_c.a main.o; cc -shared main.o -o libfencelock_c.so
        FENCELOCK_PREBUILT=$PWD PREFIX=$HOME LIBDIR=$HOME/{libdir} scripts/install/c-library.sh
        cc -static main.o $(pkg-config --static --libs $HOME/{libdir}/pkgconfig/fencelock.pc)
    """)
    installed = machine.folder / "home" / libdir
    package = (installed / "cmake/fencelock/fencelock-config.cmake").read_text()
    (headers,) = re.findall(r'_libdir}/(.*)" ABSOLUTE', package)
    assert (installed / headers / "fencelock.h").exists()


def test_the_demo_reads_the_clock_of_its_rust_worker(tmp_path: Path) -> None:
    (tmp_path / "counter").write_text("0")
    code = f"""
import runpy, time
time.monotonic_ns = lambda: 0
print(time.clock_gettime_ns(time.CLOCK_MONOTONIC))
runpy.run_path({str(ROOT / "demo/demo_worker.py")!r})
"""
    command = [sys.executable, "-c", code, "lock", "counter", "1"]
    start, _, got, done = run(command, tmp_path, {"FENCELOCK_URL": "memory:"}).splitlines()
    assert int(start) <= int(got.split()[1]) <= int(got.split()[2]) <= int(done.split()[1])


def test_npm_pack_ships_nothing_stale_also_with_an_old_rust(machine: Machine) -> None:
    package = machine.clone / "node"
    (package / "node_modules").mkdir()
    for entry in (ROOT / "node/node_modules").iterdir():
        (package / "node_modules" / entry.name).symlink_to(entry)
    machine.add_rust("bin", "1.75.0")
    write_files(package, {"lib/deleted.ts": "export {};", "fencelock.linux-x64-gnu.node": "old"})
    machine.run("node node/scripts/build.mjs --lib; mv node/lib/deleted.ts node/lib/added.ts")
    output = machine.run("cd node; npm pack --offline --silent")
    with tarfile.open(package / output.split()[-1]) as tarball:
        names = [name for name in tarball.getnames() if re.search(r"deleted|added|\.node$", name)]
    assert sorted(names) == ["package/dist/added.d.ts", "package/dist/added.js"]
    assert "will use WebAssembly" in machine.run("node node/scripts/prepare.mjs")


def test_the_native_module_is_built_again_when_the_core_changes(machine: Machine) -> None:
    machine.add_rust("bin", "1.100.1")
    builder = 'import { writeStamp } from "./stamps.mjs"; const part = process.argv[2].slice(2);'
    files = {"scripts/build.mjs": f"{builder} writeStamp(part); console.log('built', part);"}
    files |= {"fencelock.linux-x64-gnu.node": "", "node_modules/typescript/package.json": ""}
    write_files(machine.clone / "node", files)
    machine.add_program("bin/npm", "")
    prepare = "node node/scripts/prepare.mjs"
    assert "built native" in machine.run(prepare)
    assert "built" not in machine.run(prepare)
    write_files(machine.clone, {"core/src/added.rs": ""})
    assert "built native" in machine.run(prepare)


def test_other_package_managers_leave_the_tools_to_npm(machine: Machine) -> None:
    machine.add_program("bin/npm", 'echo "npm got $1$NODE_OPTIONS"; exit 1')
    write_files(machine.folder, {"pnp.cjs": 'process.versions.pnp = "3";'})
    yarn = f"npm_execpath=/yarn.js NODE_OPTIONS=--require={machine.folder}/pnp.cjs"
    with pytest.raises(ExitError, match=r"npm got ci\n.*needs npm on the PATH"):
        machine.run(f"{yarn} node node/scripts/prepare.mjs")


def test_npm_test_builds_what_it_needs(machine: Machine) -> None:
    machine.add_program("clone/scripts/test/run.sh", 'echo "$@"')
    assert machine.run("cd node; npm test --offline --silent -- FILE") == "node -- FILE\n"


def test_pytest_without_the_package_says_what_to_run() -> None:
    code = "import sys, pytest; sys.modules['fencelock'] = None; sys.exit(pytest.main([]))"
    with pytest.raises(ExitError, match=r"with 1:\n.*run `scripts/test/run.sh python`.*\n$"):
        run([sys.executable, "-c", code], ROOT / "python", {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
