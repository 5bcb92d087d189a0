"""In a subinterpreter, such as those of mod_wsgi, the import fails with advice."""

import subprocess
import sys

import pytest

MAKE = """
try:
    import _interpreters
    make = lambda: _interpreters.create("legacy")
except ImportError:
    import _xxsubinterpreters as _interpreters
    make = lambda: _interpreters.create(isolated=False)

# mod_wsgi creates one subinterpreter for each application.
for _ in range(2):
    _interpreters.run_string(make(), '''
try:
    import fencelock
except ImportError as error:
    print(error, flush=True)
''')
"""


@pytest.mark.parametrize("first", ["", "import fencelock\n"], ids=["alone", "beside the main one"])
def test_import_in_a_subinterpreter_fails_with_advice(first: str) -> None:
    code = [sys.executable, "-W", "ignore", "-c", first + MAKE]
    lines = subprocess.check_output(code, text=True).splitlines()
    assert len(lines) == 2
    for line in lines:
        assert "WSGIApplicationGroup %{GLOBAL}" in line
