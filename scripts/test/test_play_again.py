"""What play_again.py finds in logs as cargo and pytest write them."""

from play_again import find_failed

CARGO = """
     Running unittests src/lib.rs (target/debug/deps/fencelock-bfa2879a9b322553)

running 3 tests
test url::good ... ok
test url::worse ... FAILED
test url::bad   ... FAILED

failures:

---- url::worse stdout ----
explicit panic

test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.34s

error: test failed, to rerun pass `-p fencelock --lib`
     Running tests/quiet.rs (target/debug/deps/quiet-cb2e8f8e93909788)

running 1 test
test calm ... ok

test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.34s

     Running tests/fork.rs (target/debug/deps/fork-cb2e8f8e93909788)

running 2 tests
test first ... FAILED
error: test failed, to rerun pass `-p fencelock --test fork`

Caused by:
  process didn't exit successfully: `target/debug/deps/fork` (signal: 6, SIGABRT)
   Doc-tests fencelock

running 1 test
test core/src/lib.rs - (line 1) ... FAILED

test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.49s

error: doctest failed, to rerun pass `-p fencelock --doc`
error: 3 targets failed:
    `-p fencelock --lib`
"""

PYTEST = """
=========================== short test summary info ============================
SKIPPED [1] python/tests/test_green.py:3: no gevent
FAILED python/tests/test_a.py::test_a - AssertionError: assert 'OK' in environ
\x1b[31mFAILED\x1b[0m python/tests/test_a.py::test_p[a b] - why
FAILED python/tests/test_a.py::test_p[c - d]
ERROR python/tests/test_a.py::TestB::test_b - OSError: [Errno 98]
"""


def test_each_failed_test_of_cargo_is_played_alone() -> None:
    lib = ("cargo", "test", "--locked", "--workspace", "--lib", "--", "--exact")
    assert [test.command for test in find_failed(CARGO, ("cargo", "test", "--workspace"))] == [
        (*lib, "url::worse"),
        (*lib, "url::bad"),
        ("cargo", "test", "--locked", "--workspace", "--test", "fork"),
        ("cargo", "test", "--locked", "--workspace", "--doc"),
    ]


def test_each_failed_test_of_pytest_is_played_alone() -> None:
    found = find_failed(PYTEST, ("python", "-m", "pytest", "python"))
    assert [test.command[3:] for test in found] == [
        ("python/tests/test_a.py::test_a",),
        ("python/tests/test_a.py::test_p[a b]",),
        ("python/tests/test_a.py::test_p[c - d]",),
        ("python/tests/test_a.py::TestB::test_b",),
    ]


def test_a_suite_that_names_no_test_is_played_whole() -> None:
    for suite in [("scripts/test/go.sh",), ("cargo", "test"), ("python", "-m", "pytest", "python")]:
        assert [test.command for test in find_failed("killed", suite)] == [suite]
