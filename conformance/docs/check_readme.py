"""Runs the documentation's Python examples, each as a program of its own in an empty folder, on a
private server where they name none. Those of the README run on a ZooKeeper as well.

Arguments: the Markdown files; by default those at the top and in docs/. A block that starts with
a line `# not run: <reason>` is only compiled; one that has tests is run by pytest. Links to files
that are not there are told, too.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from private_server import ROOT, cargo_build, private_server

# But for those behind a line with a file's name: the other check_*.py run them.
BLOCK = re.compile(r"(?<! -->\n)^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LINK = re.compile(r"\]\((?!https?:|#)([^)#]+)")
ENSEMBLE = re.compile(r"zookeeper://[^\"\s]+(?=\")")
SENTINELS = re.compile(r"redis://sentinel1:[^\"\s]+(?=\")")
LIMIT_S = 60


def main() -> int:
    files = [Path(name) for name in sys.argv[1:]] or [
        *sorted(ROOT.glob("*.md")),
        *sorted((ROOT / "docs").glob("*.md")),
    ]
    cargo_build("--workspace", "--bin", "fencelock-testserver")
    run = passed = failed = 0
    with (
        private_server("debug") as redis,
        private_server("debug", "zookeeper") as ensemble,
        private_server("debug", "sentinel") as sentinels,
    ):
        for file in files:
            text = file.read_text()
            for link in LINK.findall(text):
                if not (file.parent / link).exists():
                    failed += 1
                    print(f"{os.path.relpath(file)} links to {link}, which is not there")
            for block in BLOCK.finditer(text):
                code = block[1]
                line = text.count("\n", 0, block.start(1)) + 1
                name = f"{os.path.relpath(file)}:{line}"
                # Blank lines before it, so that a syntax error tells the line in the document.
                compile("\n" * (line - 1) + code, name, "exec")
                if code.startswith("# not run: "):
                    continue
                code = SENTINELS.sub(sentinels, ENSEMBLE.sub(ensemble, code))
                for url in [redis, ensemble] if file.name == "README.md" else [redis]:
                    run += 1
                    good = passes(f"{name} on {url}", code, url)
                    passed += good
                    failed += not good
    print(f"{passed} of {run} Python examples in the documentation work")
    return 1 if failed or not run else 0


def passes(name: str, code: str, url: str) -> bool:
    environment = os.environ | {"FENCELOCK_URL": url}
    # A warning that nobody meant to show (a lease thrown away, say) is a mistake in the example.
    command = [sys.executable, "-W", "error", "example.py"]
    if "\ndef test_" in code:
        command[3:3] = ["-m", "pytest", "-q"]
    try:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "example.py").write_text(code)
            done = subprocess.run(
                command,
                cwd=folder,
                env=environment,
                capture_output=True,
                text=True,
                timeout=LIMIT_S,
            )
    except subprocess.TimeoutExpired:
        print(f"{name} takes more than {LIMIT_S} s:\n{code}")
        return False
    if done.returncode:
        print(f"{name} failed:\n{code}\n{done.stdout}{done.stderr}")
    return done.returncode == 0


if __name__ == "__main__":
    sys.exit(main())
