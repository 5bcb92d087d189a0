"""The runner's verdict on small suites that the real test frameworks run."""

import dataclasses
import os
import shlex
import subprocess
import sys
import textwrap

import pytest
from delays import Delays
from progress import Progress, tree_hash
from reports import CARGO, GO, MINITEST, NODE, PYTEST, SCRIPT, SUREFIRE
from scheduler import Run
from steps import ROOT, Pool, Step
from suites import NODE_TEST
from verdict import BROKEN_PROMISE

PYTHON = "import os, pytest\ndef test_good(): pass\n"


@pytest.fixture
def run(tmp_path):
    def run(*steps, ci="", **options):
        environment = os.environ | {"FENCELOCK_SEED": "17", "CI": ci, "LD_PRELOAD": ""}
        one = Run(tmp_path / "logs", environment, **options)
        one.perform(steps)
        return one

    return run


@pytest.fixture
def suite(tmp_path):
    def suite(framework, command, files, selection="", **options):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(textwrap.dedent(text))
        command = f"cd {tmp_path}; {command}"
        return Step("suite", command, Pool.TESTS, (), framework, selection, **options)

    return suite


@pytest.fixture
def python(suite):
    command = (
        f"{sys.executable} -m pytest -q --rootdir=. -o junit_family=xunit1"
        ' --junitxml="$results/pytest.xml"'
    )
    return lambda tests, **options: suite(
        PYTEST, command, {"test_it.py": PYTHON + textwrap.dedent(tests)}, ".", **options
    )


def totals(run):
    return run.passed, len(run.failures)


def test_a_failure_stops_only_what_needs_it_and_is_shown_at_the_end(run, python, capsys):
    dependent = Step("dependent", "true", Pool.TESTS, ["suite"], SCRIPT)
    later = Step("later", "echo second cause; false", Pool.ALONE, (), SCRIPT)
    last = Step("last", "true", Pool.ALONE, (), SCRIPT)
    first = python("def test_bad(): pytest.fail('first cause')")
    assert totals(run(first, dependent, later, last)) == (2, 2)
    end = capsys.readouterr().out.partition("ok     last")[2]
    for part in ("first cause", "second cause", "--seed 17 suite -- test_it.py::test_bad"):
        assert part in end
    assert end.endswith("not run: dependent\n")


def test_a_step_that_runs_alone_waits_for_all_others(run, tmp_path):
    def step(name, pool, *needs):
        return Step(name, f"echo {name} >>{tmp_path}/order", pool, needs)

    run(step("alone", Pool.ALONE), step("build", Pool.BUILD), step("suite", Pool.TESTS, "build"))
    assert (tmp_path / "order").read_text().split() == ["build", "suite", "alone"]


def test_a_repeated_run_builds_once_and_keeps_each_failure(run, tmp_path, capsys):
    order = tmp_path / "order"
    build = Step("build", f"echo build >>{order}", Pool.BUILD)
    command = f"echo suite >>{order}; grep -c suite {order}; [[ $(grep -c suite {order}) != 2 ]]"
    repeated = run(build, Step("suite", command, Pool.TESTS, ["build"], SCRIPT), repeat=3)
    assert order.read_text().split() == ["build", "suite", "suite", "suite"]
    assert totals(repeated) == (2, 1)
    assert repeated.failures[0][0].output() == "2\n"
    assert "--seed 17 --repeat 3 suite\n" in capsys.readouterr().out


def test_delays_reach_the_processes_of_suites_but_not_of_builds(run, tmp_path, capsys):
    # Each sleep is a voluntary context switch, which a write to /dev/null never causes.
    code = """
import os, resource
null = os.open(os.devnull, os.O_WRONLY)
before = resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw
assert all(os.write(null, b"abc") == 3 for _ in range(400))
print(resource.getrusage(resource.RUSAGE_SELF).ru_nvcsw - before)
"""
    command = shlex.join([sys.executable, "-S", "-c", code])
    suite = Step("suite", f"{command}; false", Pool.TESTS, (), SCRIPT)
    run(Step("build", command, Pool.BUILD), suite, delays=Delays.parse("1:2"))
    sleeps = [int((tmp_path / f"logs/{name}.log").read_text()) for name in ("build", "suite")]
    assert sleeps[0] < 200 < sleeps[1]
    assert "--seed 17 --delays 1:2 suite\n" in capsys.readouterr().out


@pytest.mark.parametrize("options", ["--delays 0", "--delays 5:0", "--delays 5ms", "--repeat 0"])
def test_a_bad_option_is_named(options):
    command = [ROOT / "scripts/test/run.sh", "--dry-run", *options.split(), "test"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert "argument {}: {} is not".format(*options.split()) in done.stderr


def test_only_complete_passes_are_recorded(run, tmp_path):
    commands = {"good": "echo 5 passed, 0 failed", "bad": "false", "partial": "cannot_run audits"}
    suites = [Step(name, command, Pool.TESTS, (), SCRIPT) for name, command in commands.items()]
    run(Step("build", "true", Pool.BUILD), *suites, progress=Progress(tmp_path / "passed"))
    assert Progress(tmp_path / "passed").passed == {"good": 5}


def test_the_hash_of_a_tree_follows_its_files_and_the_seed(tmp_path):
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    (tmp_path / ".gitignore").write_text("built")
    (tmp_path / "source").write_text("one")
    first = tree_hash(tmp_path, {})
    (tmp_path / "built").touch()
    assert tree_hash(tmp_path, {"TERM": "other"}) == first
    assert tree_hash(tmp_path, {"FENCELOCK_SEED": "2"}) != first
    (tmp_path / "source").write_text("two")
    assert tree_hash(tmp_path, {}) != first


def test_a_broken_promise_fails_a_suite_whose_tests_pass(run, suite):
    command = f"echo '{BROKEN_PROMISE} two holders'; echo 'test result: ok. 1 passed; 0 failed'"
    assert totals(run(suite(CARGO, command, {}))) == (1, 1)


def test_a_crash_fails_the_run(run, python):
    assert run(python("def test_crash():\n    os.abort()\n")).failures


def test_a_step_that_hangs_fails(run, suite):
    assert run(suite(SCRIPT, "sleep 600", {}), step_limit_s=0.1).failures


def test_a_suite_that_falls_silent_fails_before_its_limit(run, suite):
    assert run(suite(SCRIPT, "sleep 60", {}, silence_limit_s=0.1)).failures


def test_a_suite_without_tests_fails(run, suite):
    assert run(suite(CARGO, "echo 'test result: ok. 0 passed; 0 failed'", {})).failures


@pytest.mark.parametrize(
    ("reason", "ci", "failed"), [("no tool", "", 0), ("no tool", "1", 1), ("make test-all", "1", 0)]
)
def test_a_skip_fails_in_ci_unless_the_long_tier_runs_it(run, python, capsys, reason, ci, failed):
    assert (
        len(run(python(f"def test_gap():\n    pytest.skip({reason!r})\n"), ci=ci).failures)
        == failed
    )
    assert ("NOT RUN: test_it.test_gap" in capsys.readouterr().out) == (reason == "no tool")


@pytest.mark.parametrize(("ci", "failed"), [("", 0), ("true", 1)])
def test_a_script_that_cannot_run_a_check_fails_in_ci(run, suite, ci, failed):
    assert len(run(suite(SCRIPT, "cannot_run the audit", {}), ci=ci).failures) == failed


def rust_suite(suite, more=""):
    code = "#[test] fn good() {} #[test] fn bad_too() {} #[test] fn bad() { panic!() }" + more
    command = (
        "mkdir -p tests/core; rustc --test a.rs -o tests/core/a.test;"
        ' CARGO_TARGET_DIR="$PWD" "$ROOT/scripts/test/rust.sh" "core/*" --'
    )
    return suite(CARGO, command, {"a.rs": code})


def node_suite(suite, more=""):
    code = """
    import { test } from "node:test";
    test("good", () => {});
    test("bad (a.b) too", () => {});
    test("bad (a.b)", () => { throw new Error("wrong"); });
    """
    return suite(NODE, NODE_TEST, {"a.test.mjs": code + more}, "a.test.mjs")


def go_suite(suite, more=""):
    code = """
    package a
    import ("os"; "testing")
    func TestGood(t *testing.T) {}
    func TestBadToo(t *testing.T) {}
    func TestBad(t *testing.T) { t.Run("part", func(t *testing.T) { t.Fatal(os.ErrInvalid) }) }
    """
    files = {"go.mod": "module a", "a_test.go": code + more}
    return suite(GO, '"$GO" test -json -vet=off ./...', files)


def ruby_suite(suite):
    code = """
    require "minitest/autorun"
    class Tests < Minitest::Test
      def test_good = pass
      def test_bad_too = pass
      def test_bad = flunk
    end
    """
    return suite(MINITEST, "MT_NO_PLUGINS=1 ruby a.rb --verbose", {"a.rb": code})


@pytest.mark.parametrize("make", [rust_suite, node_suite, go_suite, ruby_suite])
def test_each_framework_counts_tests_and_selects_the_failed_one(run, suite, make):
    whole = run(make(suite), ci="true")
    assert totals(whole) == (2, 1)
    selection = shlex.join(whole.failures[0][1].selector)
    assert totals(run(dataclasses.replace(make(suite), selection=selection), ci="true")) == (0, 1)


@pytest.mark.parametrize(
    ("make", "code", "report"),
    [
        (rust_suite, "#[test] fn ends() { std::process::exit(3) }", "without a full report"),
        (rust_suite, "#[test] fn ends() { std::process::exit(0) }", "without a full report"),
        (go_suite, "func TestEnds(t *testing.T) { os.Exit(3) }", "TestEnds did not end"),
        (node_suite, 'test("ends", () => process.abort());', "exited early"),
        (node_suite, 'test("ends", () => process.exit(0));', "exited early"),
        (node_suite, 'process.on("exit", () => process.abort());', "exited early"),
        (node_suite, 'test("a", () => { setTimeout(() => { throw "too late"; }); });', "too late"),
    ],
)
def test_a_failure_outside_the_tests_is_reported(run, suite, make, code, report):
    failures = run(make(suite, code)).failures
    assert any(report in failure.name + failure.message for _, failure in failures)


def test_a_script_fails_by_its_own_count(run, suite):
    assert totals(run(suite(SCRIPT, "echo 30 passed, 2 failed", {}))) == (30, 2)


def test_surefire_selects_the_failed_method(tmp_path):
    (tmp_path / "TEST-a.xml").write_text(
        '<testsuite><testcase classname="a.B" name="good"/>'
        '<testcase classname="a.B" name="slow(String)[2]"><failure message="m"/></testcase>'
        "</testsuite>"
    )
    report = SUREFIRE.read("", tmp_path)
    assert (report.passed, [f.selector for f in report.failures]) == (1, [("-Dtest=a.B#slow",)])
