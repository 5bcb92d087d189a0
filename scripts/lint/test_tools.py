"""The check of the tools' names finds each way to name one, and takes no other word for a name."""

from __future__ import annotations

import pytest
from tools import find_errors

DECLARED = {"tool": {"uv", "g++", "node-26"}, "part": {"go"}, "requirement": {"cc"}}


@pytest.mark.parametrize(
    ("file", "text", "missing"),
    [
        ("a.sh", "scripts/setup/tool.sh uv g++ go-1.27 >/dev/null", "tool go-1.27"),
        ("a.sh", 'home="$("$ROOT/scripts/setup/tool.sh" gems)/lib"', "tool gems"),
        ("a.sh", '"$(tool_folder twine)/bin/twine" check', "tool twine"),
        ("a.sh", 'PATH="$TOOLS/ruby-4.0/bin:$PATH"', "tool ruby-4.0"),
        ("a.sh", "scripts/setup/setup.sh go jvm", "part jvm"),
        ("Makefile", "\t@scripts/setup/require.sh cc c99 && true", "requirement c99"),
        ("a.py", 'build([ROOT / "scripts/setup/tool.sh", "uv", "meson"])', "tool meson"),
        ("a.py", 'join([str(ROOT / "scripts/setup/tool.sh"), "gems"])', "tool gems"),
        ("a.py", 'tool_folder("uv", "ruby-pg")', "tool ruby-pg"),
        ("a.py", "f\"{tool('verdaccio')}/bin\"", "tool verdaccio"),
        ("scripts/setup/setup.sh", "set_up_c() { install g++ clang; }", "tool clang"),
        ("scripts/setup/setup.sh", "f() {\n    install uv \\\n        puma\n}", "tool puma"),
        (".github/workflows/release.yml", 'with: { go-version: "1.27" }', "tool go-1.27"),
        ("scripts/release/rehearsal/rehearse.py", 'setup_node(node_version="24")', "tool node-24"),
    ],
)
def test_a_name_that_is_not_declared_fails(file: str, text: str, missing: str) -> None:
    assert find_errors({file: text}, DECLARED) == [f"{file}: there is no {missing}"]


@pytest.mark.parametrize(
    "text",
    [
        "# scripts/setup/tool.sh installs these.",
        'scripts/setup/tool.sh "$name"; scripts/setup/setup.sh lint_$part',
        'lock "$TOOLS/venv.lock"; install -D one other',
        "with: { node-version: 26 }\nwith: { java-version: 25 }",
    ],
)
def test_other_words_pass(text: str) -> None:
    assert find_errors({".github/workflows/release.yml": text}, DECLARED) == []
