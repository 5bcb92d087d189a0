"""The runner's verdict on small suites that the real test frameworks run."""

import os
import sys
import textwrap

import plan
import pytest
from reports import CARGO, GO, MINITEST, NODE, PYTEST, SCRIPT, SUREFIRE
from scheduler import Run
from steps import Pool, Step
from verdict import BROKEN_PROMISE, Tally

# Each test appends the seed to a file of its name. `flaky` fails on timing in its first run.
PYTHON = """
import os, pathlib, pytest

def first_run(name):
    with open(name + ".runs", "a") as runs:
        runs.write(os.environ["FENCELOCK_SEED"] + "\\n")
        return runs.tell() == 3

def test_good():
    first_run("good")
"""
FLAKY = """
def test_flaky():
    assert not first_run("flaky"), "[timing] too slow"
"""


@pytest.fixture
def run(tmp_path):
    def run(*steps, tally=None, ci="", **options):
        environment = os.environ | {"FENCELOCK_SEED": "17", "CI": ci}
        one = Run(tmp_path / "logs", environment, tally or Tally(), **options)
        one.perform(steps)
        return one.tally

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


def runs(folder, name):
    return (folder / f"{name}.runs").read_text().split()


def test_a_timing_failure_is_repeated_alone_with_the_same_seed(run, python, tmp_path):
    tally = run(python(FLAKY))
    assert (runs(tmp_path, "flaky"), runs(tmp_path, "good")) == (["17", "17"], ["17"])
    assert tally.last_line() == (
        "2 passed, 0 failed (repeated after a timing failure: test_it.test_flaky)"
    )


def test_a_clean_run_ends_with_the_plain_totals(run, python):
    assert run(python("")).last_line() == "1 passed, 0 failed"


def test_a_timing_failure_is_repeated_only_once(run, python, tmp_path):
    tests = """
    def test_slow():
        first_run("slow")
        pytest.fail("[timing] too slow")
    """
    assert run(python(tests)).failed == 1
    assert len(runs(tmp_path, "slow")) == 2


def test_another_failure_is_not_repeated_although_its_source_has_the_marker(run, python, tmp_path):
    tests = """
    def test_wrong():
        assert True, "[timing] too slow"
        assert not first_run("wrong")
    """
    assert run(python(tests)).failed == 1
    assert len(runs(tmp_path, "wrong")) == 1


@pytest.mark.parametrize(("count", "failed"), [(3, 0), (4, 4)])
def test_at_most_three_tests_are_repeated(run, python, count, failed):
    tests = f"""
    class TestMany:
        @pytest.mark.parametrize("name", ["a b", "c.d", "e", "f"][:{count}])
        def test_flaky(self, name):
            assert not first_run(name), "[timing] too slow"
    """
    assert run(python(tests)).failed == failed


def test_repeats_of_an_earlier_target_count(run, python, tmp_path):
    assert run(python(FLAKY), tally=Tally(repeated=["a", "b", "c"])).failed == 1
    assert len(runs(tmp_path, "flaky")) == 1


def test_a_search_for_counterexamples_is_never_repeated(run, python, tmp_path):
    assert run(python(FLAKY, may_repeat=False)).failed == 1
    assert len(runs(tmp_path, "flaky")) == 1


def test_a_broken_promise_is_not_repeated_although_it_was_slow_too(run, python, tmp_path):
    tests = f"""
    def test_overlap():
        assert not first_run("overlap"), "[timing] too slow; {BROKEN_PROMISE} two holders"
    """
    assert run(python(tests)).failed == 1
    assert len(runs(tmp_path, "overlap")) == 1


def test_a_broken_promise_ends_the_run_at_once(run, suite, tmp_path, capsys):
    command = f"echo $$ >pid; echo '{BROKEN_PROMISE} two holders'; sleep 600; touch ended"
    later = Step("later", f"touch {tmp_path}/later", Pool.TESTS, weight=99)
    assert run(suite(SCRIPT, command, {}), later, keep_going=True).failed == 1
    assert not (tmp_path / "ended").exists()
    assert not (tmp_path / "later").exists()
    with pytest.raises(ProcessLookupError):
        os.kill(int((tmp_path / "pid").read_text()), 0)
    printed = capsys.readouterr().out
    assert all(part in printed for part in ("two holders", "--seed 17", "logs/suite.log"))


@pytest.mark.parametrize(("keep_going", "passed"), [(False, 0), (True, 1)])
def test_a_failure_ends_the_run_unless_it_is_to_keep_going(run, suite, keep_going, passed):
    other = Step("other", "true", Pool.TESTS, (), SCRIPT, weight=99)
    dependent = Step("dependent", "true", Pool.TESTS, ["suite"], SCRIPT)
    tally = run(
        suite(SCRIPT, "echo 5 passed, 1 failed; false", {}), other, dependent, keep_going=keep_going
    )
    assert (tally.passed, tally.failed) == (5 + passed, 1)


def test_a_crash_beside_a_timing_failure_fails_the_run(run, python, tmp_path):
    assert run(python(FLAKY + "def test_crash():\n    os.abort()\n")).failed == 1
    assert len(runs(tmp_path, "flaky")) == 1


def test_a_step_that_hangs_fails(run, suite):
    assert run(suite(SCRIPT, "sleep 600", {}), step_limit_s=0.1).failed == 1


def test_a_suite_without_tests_fails(run, suite):
    assert run(suite(CARGO, "echo 'test result: ok. 0 passed; 0 failed'", {})).failed == 1


@pytest.mark.parametrize(
    ("reason", "ci", "failed"), [("no tool", "", 0), ("no tool", "1", 1), ("make test-all", "1", 0)]
)
def test_a_skip_fails_in_ci_unless_the_long_tier_runs_it(run, python, capsys, reason, ci, failed):
    assert run(python(f"def test_gap():\n    pytest.skip({reason!r})\n"), ci=ci).failed == failed
    assert ("NOT RUN: test_it.test_gap" in capsys.readouterr().out) == (reason == "no tool")


@pytest.mark.parametrize(("ci", "failed"), [("", 0), ("true", 1)])
def test_a_script_that_cannot_run_a_check_fails_in_ci(run, suite, ci, failed):
    assert run(suite(SCRIPT, "cannot_run the audit", {}), ci=ci).failed == failed


def cargo_suite(suite, message, crash=False):
    flaky = f"""
    #[test] fn good() {{}}
    #[test] fn flaky_too() {{}}
    #[test] fn flaky() {{ assert!(std::fs::File::create_new("ran").is_err(), "{message}"); }}
    """
    files = {"Cargo.toml": '[package]\nname = "a"\nedition = "2021"', "src/lib.rs": flaky}
    if crash:
        files["tests/crash.rs"] = "#[test] fn crash() { std::process::exit(3) }"
    return suite(CARGO, "CARGO_TARGET_DIR=target cargo test --no-fail-fast --tests --", files)


def node_suite(suite, message):
    code = f"""
    import {{ test }} from "node:test";
    import {{ existsSync, writeFileSync }} from "node:fs";
    test("good", () => {{}});
    test("flaky (a.b) too", () => {{}});
    test("flaky (a.b)", () => {{
        if (!existsSync("ran")) {{ writeFileSync("ran", ""); throw new Error("{message}"); }}
    }});
    """
    return suite(NODE, plan.NODE_TEST, {"a.test.mjs": code}, "a.test.mjs")


def go_suite(suite, message):
    code = f"""
    package a
    import ("os"; "testing")
    func TestGood(t *testing.T) {{}}
    func TestFlakyToo(t *testing.T) {{}}
    func TestFlaky(t *testing.T) {{
        t.Run("part", func(t *testing.T) {{
            if os.Mkdir("ran", 0o700) == nil {{ t.Fatal("{message}") }}
        }})
    }}
    """
    return suite(GO, '"$GO" test -json -vet=off ./...', {"go.mod": "module a", "a_test.go": code})


def ruby_suite(suite, message):
    code = f"""
    require "minitest/autorun"
    class Tests < Minitest::Test
      def test_good = pass
      def test_flaky_too = pass
      def test_flaky = File.exist?("ran") || (File.write("ran", "") && flunk("{message}"))
    end
    """
    return suite(MINITEST, "MT_NO_PLUGINS=1 ruby a.rb --verbose", {"a.rb": code})


@pytest.mark.parametrize("make", [cargo_suite, node_suite, go_suite, ruby_suite])
@pytest.mark.parametrize(
    ("message", "totals"), [("[timing] slow", (3, 0, 1)), ("wrong", (2, 1, 0))]
)
def test_each_framework_counts_and_repeats_single_tests(run, suite, make, message, totals):
    tally = run(make(suite, message), ci="true")
    assert (tally.passed, tally.failed, len(tally.repeated)) == totals


def test_a_rust_program_that_ends_early_is_not_hidden_by_a_repeat(run, suite):
    tally = run(cargo_suite(suite, "[timing] slow", crash=True))
    assert tally.failed > 0
    assert not tally.repeated


@pytest.mark.parametrize(
    "code",
    [
        'test("ends", () => new Promise(() => setTimeout(() => process.abort(), 200)));',
        'test("ends", () => new Promise(() => setTimeout(() => process.exit(0), 200)));',
        'process.on("exit", () => process.abort());',
        'test("late", () => { setTimeout(() => { throw new Error("wrong"); }, 50); });',
        'test("parent", (t) => t.test("good", () => { throw new Error("[timing] slow"); }));',
    ],
    ids=["crash", "exit", "crash at the end", "uncaught error", "subtest"],
)
def test_a_real_failure_in_node_is_not_hidden_by_a_repeat(run, suite, tmp_path, code):
    step = node_suite(suite, "[timing] slow")
    with (tmp_path / "a.test.mjs").open("a") as file:
        file.write(code)
    tally = run(step)
    assert tally.failed > 0
    assert not tally.repeated


@pytest.mark.parametrize(
    "test",
    [
        "func TestEnds(t *testing.T) { os.Exit(3) }",
        """func TestParts(t *testing.T) {
            t.Run("slow", func(t *testing.T) { t.Error("[timing] slow") })
            t.Run("wrong", func(t *testing.T) { t.Error("wrong") })
        }""",
    ],
    ids=["exit", "sibling"],
)
def test_a_real_failure_in_go_is_not_hidden_by_a_repeat(run, suite, tmp_path, test):
    step = go_suite(suite, "[timing] slow")
    with (tmp_path / "a_test.go").open("a") as file:
        file.write(test)
    tally = run(step)
    assert tally.failed > 0
    assert not tally.repeated


def test_a_panic_of_the_engine_is_not_repeated(run, python):
    tally = run(python(FLAKY.replace("too slow", "the child panicked at lib.rs")))
    assert tally.failed > 0
    assert not tally.repeated


def test_a_script_fails_by_its_own_count(run, suite):
    assert run(suite(SCRIPT, "echo 30 passed, 2 failed", {})).last_line() == "30 passed, 2 failed"


def test_surefire_selects_the_failed_method(tmp_path):
    (tmp_path / "TEST-a.xml").write_text(
        '<testsuite><testcase classname="a.B" name="good"/>'
        '<testcase classname="a.B" name="slow(String)[2]"><failure message="m"/></testcase>'
        "</testsuite>"
    )
    report = SUREFIRE.read("", tmp_path)
    assert (report.passed, [f.selector for f in report.failures]) == (1, [("-Dtest=a.B#slow",)])


def test_ci_runs_every_suite_but_the_scenarios_of_single_languages_and_those_of_kubernetes():
    suites = {name for name, step in plan.STEPS.items() if step.framework}
    alone = {"rust", "python", "node", "c", "go", "jvm", "ruby"}
    in_ci = {*plan.GROUPS["test"], *plan.GROUPS["test-rest"]}
    kubernetes = {*plan.GROUPS["test-kubernetes"]} - {"kubernetes"}
    assert suites - in_ci == {f"scenarios-{language}" for language in alone} | kubernetes


@pytest.mark.parametrize(
    ("group", "packages"),
    [
        ("test", {"python", "node"}),
        ("test-c", set()),
        ("test-cli", set()),
        *((f"test-{name}", {name}) for name in ("python", "node", "go", "jvm", "ruby")),
    ],
)
def test_a_target_builds_only_its_own_packages(group, packages):
    names = {step.name for step in plan.steps_for([group])}
    languages = ("python", "node", "go", "jvm", "ruby")
    assert {name for name in languages if f"build-{name}" in names} == packages
    assert "setup-zookeeper" not in names
