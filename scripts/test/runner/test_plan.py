"""What each tier covers, and what it needs."""

import re
import subprocess

import long_steps
import plan
import pytest
from steps import ROOT, Pool
from suites import DRIVERS


def names(*groups):
    return {step.name for step in plan.steps_for(groups)}


def test_each_step_has_its_own_name_and_a_tier():
    assert len(plan.STEPS) == len(plan.ALL)
    assert names("test-all", "search", "release-check") == set(plan.STEPS)


def test_make_test_calls_cargo_once_and_installs_nothing_else():
    steps = plan.steps_for(["test"])
    assert [step.name for step in steps if step.pool is Pool.CARGO] == ["build-rust"]
    installed = {step.name for step in steps if step.pool is Pool.DOWNLOAD}
    assert installed == {"setup-rust", "setup-redis", "setup-pytest", "setup-node"}
    assert "modules" not in names("test")


def test_the_verdict_on_the_core_needs_no_webassembly_module():
    assert names("test", "scenarios-postgres", "model", "sim", "lint-rust") < names("test-core")
    assert "modules" not in names("test-core")


def test_the_group_format_lints_without_a_build():
    assert {"lint-python", "lint-docs", "lint-shell"} < names("format")
    assert [name for name in names("format") if name.startswith("build-")] == []


def test_the_suites_for_macos_are_part_of_make_test():
    assert names("test-portable") < names("test")


def test_suites_on_a_webassembly_module_check_that_it_is_current():
    suites = [name for name in plan.STEPS if re.search("^go|wasm|node-rest|runtimes-", name)]
    assert len(suites) > 10
    assert [name for name in suites if "modules" not in names(name)] == []


def test_ci_runs_the_engine_on_every_backend_and_every_binding_on_redis():
    cases = set()
    for step in plan.steps_for(["test", "test-rest"]):
        found = re.search(r"_WITH=(\S+) \w+_ON=([\w,]+)(?: FENCELOCK_TIER=(\w+))?", step.command)
        if found and not step.selection:
            drivers, backends, tiers = (part.split(",") for part in found.groups("quick,rest"))
            cases |= {(one, on, tier) for one in drivers for on in backends for tier in tiers}
    backends = "redis file memory sentinel cluster postgres zookeeper kubernetes"
    wanted = [("engine", backend) for backend in backends.split()]
    # Bun and Deno run the binding of node-wasm, and `engine` is rust-async wherever that can lead.
    wanted += [(driver, "redis") for driver in DRIVERS.keys() - {"bun", "deno", "rust-async"}]
    assert {(*pair, tier) for pair in wanted for tier in ("quick", "rest")} <= cases


def test_every_version_of_a_language_is_tested():
    declared = (ROOT / "scripts/setup/tools/languages.sh").read_text()
    versions = re.findall(r"^tool ((?:python|ruby|jdk|go|rust)-\S+)", declared, re.M)
    assert set(versions) == set(long_steps.VERSIONS.split())


def test_every_test_program_in_rust_belongs_to_a_suite():
    commands = " ".join(step.command for step in plan.ALL)
    patterns = " ".join(re.findall(r"rust\.sh (.*?) --", commands)).replace("'", "").split()
    script = 'source scripts/common.sh; cd "$CARGO_TARGET_DIR/tests"; echo **/*.test; echo $*'
    command = ["bash", "-O", "extglob", "-O", "globstar", "-c", script, "bash"]
    command += [f"{pattern}.test" for pattern in patterns]
    printed = subprocess.check_output(command, cwd=ROOT, text=True)
    built, selected = (set(line.split()) for line in printed.splitlines())
    assert built == selected


def test_ci_runs_each_test_file_of_ruby_and_the_jvm_whole():
    added = re.findall(r"run\.sh (\S+)", (ROOT / ".github/workflows/ci.yml").read_text())
    steps = plan.steps_for(["test-rest", *added])
    commands = " ".join(step.command for step in steps if not step.selection)
    for file in ROOT.glob("bindings/ruby/test/**/test_*.rb"):
        assert str(file.relative_to(ROOT)) in commands
    assert "-Dtest" not in commands
    for file in ROOT.glob("bindings/jvm/*/src/test/**/*.*"):
        if re.search(rb"@\w*Test\b", file.read_bytes()):
            module, _, _, folder, *_ = file.relative_to(ROOT / "bindings/jvm").parts
            assert file.stem.endswith("Test"), "Surefire selects classes by their names"
            assert f"bindings/jvm/{module}/target" in commands
            assert folder in ("java", "kotlin") or f"-P {folder}" in commands


@pytest.mark.parametrize("language", ["go", "jvm", "ruby"])
def test_only_its_own_target_builds_a_slow_package(language):
    parts = "core python node c cli go jvm ruby kubernetes"
    building = [part for part in parts.split() if f"build-{language}" in names(f"test-{part}")]
    assert building == [language]


def test_a_resumed_run_builds_only_for_the_remaining_suites():
    passed = set(plan.GROUPS["test"]) - {"c"}
    remaining = [step.name for step in plan.steps_for(["test"], passed)]
    assert remaining == ["setup-rust", "setup-redis", "build-rust", "c"]
