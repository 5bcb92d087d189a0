"""Each marked example has a test, and is the same as the file that the test runs."""

import re
from collections import Counter

import pytest
import test_c
import test_first_steps
import test_go_java_ruby
import test_monitoring
import test_node_frameworks
import test_passing
import test_postgres
import test_postgres_schema
import test_recipes
import test_reentrant
import test_schedulers
import test_services
import test_several_locks
import test_zookeeper
from pages import ROOT, all_examples, marked
from programs import PYTHON, run, rust_program

MODULES = [
    test_c,
    test_first_steps,
    test_go_java_ruby,
    test_monitoring,
    test_node_frameworks,
    test_passing,
    test_postgres,
    test_postgres_schema,
    test_recipes,
    test_reentrant,
    test_schedulers,
    test_services,
    test_several_locks,
    test_zookeeper,
]
# Examples that this suite only compares with their files.
COMPARED_ONLY = {
    # KotlinTest.kt runs it.
    "bindings/jvm/examples/kotlin/Invoice.kt",
    # Part of an application in Spring, which can't run alone.
    "bindings/jvm/examples/spring/Invoices.java",
    # test_rails_examples.rb runs it.
    "bindings/ruby/examples/rails_checkout.rb",
}
FILES = {
    **{name: name for name in marked() if name.startswith("bindings/")},
    **{name: f"bindings/c/{name}" for name in marked() if name.startswith("examples/")},
}


def test_tests_claim_exactly_the_marked_examples() -> None:
    claimed = COMPARED_ONLY.union(*(module.CLAIMED for module in MODULES))
    assert not marked().keys() - claimed, "no test claims these examples"
    assert not claimed - marked().keys(), "no page has these examples"


def test_no_two_examples_have_one_name() -> None:
    names = Counter(example.name for example in all_examples() if example.name)
    assert [name for name, count in names.items() if count > 1] == []


@pytest.mark.parametrize("name", FILES)
def test_example_is_the_same_as_its_file(name: str) -> None:
    assert marked()[name] == (ROOT / FILES[name]).read_text()


def test_no_example_gives_our_url_to_another_library() -> None:
    patterns = ["bindings/*/examples/**/*.*", "docs/examples/recipes/*", "docs/examples/beside*"]
    files = (file for pattern in patterns for file in ROOT.glob(pattern) if file.is_file())
    codes = [*(example.code for example in all_examples()), *(file.read_text() for file in files)]
    reading = [line for code in codes for line in re.findall(r"(?i).*env\S*FENCELOCK_URL.*", code)]
    assert reading
    assert [line for line in reading if not re.search(r"\bconnect\(|^Environment=", line)] == []


def test_performance_page_shows_the_published_run() -> None:
    run([*PYTHON, ROOT / "bench/harness/overview.py"])


def test_command_page_shows_the_options_of_run() -> None:
    run([*PYTHON, ROOT / "scripts/build/run_options.py", "--check", rust_program("fencelock")])
