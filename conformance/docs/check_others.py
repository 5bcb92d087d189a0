"""Runs the documentation's examples in Go, Java and Ruby on a private server.

In its page an example stands behind a line with its file's name. Those in Kotlin are run by the JVM
package's own tests.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import fencelock
from check_services import eventually, free_port, listens, running
from private_server import ROOT, TARGET, cargo_build, private_server

FILE = re.compile(r"^<!-- (bindings/\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LIMIT_S = 300


def documented() -> list[str]:
    """The examples of the pages, which must be the files that are run here."""
    names = []
    for page in sorted((ROOT / "docs").glob("*.md")):
        for name, code in FILE.findall(page.read_text()):
            if (ROOT / name).read_text() != code:
                raise SystemExit(f"{page} shows another {name} than there is")
            names.append(name)
    return names


def run(command: list[str], url: str) -> None:
    """Runs an example that says under which fence it writes."""
    environment = os.environ | {"FENCELOCK_URL": url}
    done = subprocess.run(
        command,
        cwd=ROOT / "bindings/go",
        env=environment,
        text=True,
        capture_output=True,
        timeout=LIMIT_S,
    )
    if done.returncode or "writing under fence" not in done.stdout:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stdout}{done.stderr}")


def service(program: str, url: str) -> None:
    """It pays an invoice, waits while somebody else has the lock, and leaves none."""
    port = free_port()
    with tempfile.TemporaryDirectory() as folder, fencelock.connect(url) as client:
        address = f"http://127.0.0.1:{port}/invoices/17/pay"
        pay = ["curl", "--silent", "--show-error", "--fail", "-X", "POST", address]
        with running([program], Path(folder), FENCELOCK_URL=url, PORT=str(port)) as served:
            eventually(lambda: listens(port), "the service's port")
            with client.lock("invoice-17"):
                waiting = subprocess.Popen(pay, stdout=subprocess.PIPE, text=True)
                eventually(lambda: client.inspect("invoice-17").waiters == 1, "the request waits")
            assert "paid under fence" in waiting.communicate(timeout=LIMIT_S)[0]
            served.stop()
        assert client.inspect("invoice-17").holders == ()


def main() -> int:
    cargo_build("--workspace", "--bin", "fencelock-testserver")
    names = documented()
    go, examples = os.environ.get("GO", "go"), ROOT / "bindings"
    built = TARGET / "go"
    subprocess.run(
        [go, "build", "-o", f"{built}/", "./examples/..."], cwd=examples / "go", check=True
    )
    otel = [go, "build", "-o", f"{built}/otel", "./example"]
    subprocess.run(otel, cwd=examples / "go/otelfencelock", check=True)
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{TARGET}/jvm/lib/*"]
    with private_server("debug") as url:
        run([str(built / "lock")], url)
        run([str(built / "otel")], url)
        run([*java, str(examples / "jvm/examples/java/Invoice.java")], url)
        run(["ruby", f"-I{examples}/ruby/lib", str(examples / "ruby/examples/lock.rb")], url)
        run([*java, str(examples / "jvm/examples/java/Measured.java")], url)
        run([*java, str(examples / "jvm/examples/java/Reentrant.java")], url)
        run(["ruby", f"-I{examples}/ruby/lib", str(examples / "ruby/examples/metrics.rb")], url)
        service(str(built / "service"), url)
    print(f"8 examples in Go, Java and Ruby work; {len(names)} files are as their pages show them")
    return 0


if __name__ == "__main__":
    sys.exit(main())
