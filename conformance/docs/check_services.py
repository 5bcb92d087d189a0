"""Runs the documentation's programs that go on until they are stopped: web services and workers.

Each is started, used, and ended by SIGTERM, on a private server of its own. In its page such a
program stands behind a line with its file's name; those in Rust are also files in docs/examples.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

import fencelock
from private_server import ROOT, TARGET, cargo_build, private_server

FILE = re.compile(r"^<!-- (\S+) -->\n```\w+\S*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# What is built from TypeScript finds the package from there.
NODE = ROOT / "node/build/services"
LIMIT_S = 60
PYTHON = [sys.executable, "-W", "error", "-m"]

DJANGO = {
    "settings.py": """
SECRET_KEY = "x"
ALLOWED_HOSTS = ["*"]
ROOT_URLCONF = "urls"
INSTALLED_APPS = ["billing"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3", "ATOMIC_REQUESTS": True
    }
}
""",
    "urls.py": """
from django.urls import path
from billing import views

urlpatterns = [path("invoices/<int:number>/pay", views.pay)]
""",
    "prepare.py": """
import django
from django.core.management import call_command

django.setup()
call_command("migrate", run_syncdb=True, verbosity=0)
from billing.models import Invoice
Invoice.objects.create(id=17)
""",
}


def eventually(condition: Callable[[], object], what: str) -> None:
    until = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > until:
            raise AssertionError(f"{what} did not come true")
        time.sleep(0.01)


def free_port() -> int:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port: int = free.getsockname()[1]
        return port


class Program:
    """A program that runs, and what it has printed."""

    def __init__(self, command: list[str], folder: Path, **environment: str) -> None:
        self.log = folder / "log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command,
                cwd=folder,
                env=os.environ | environment,
                stdout=log,
                stderr=subprocess.STDOUT,
                # So that what it has started can be ended with it.
                start_new_session=True,
            )

    def printed(self, line: str) -> int:
        assert self.process.poll() is None, "it has ended"
        return self.log.read_text().count(line)

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        code = self.process.wait(LIMIT_S)
        # uvicorn, once it has shut down, ends by the signal.
        assert code in (0, -signal.SIGTERM), f"SIGTERM ended it with {code}"

    def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


@contextlib.contextmanager
def running(command: list[str], folder: Path, **environment: str) -> Iterator[Program]:
    program = Program(command, folder, **environment)
    try:
        yield program
    except BaseException:
        print(program.log.read_text())
        raise
    finally:
        program.kill()


# --- how each is used ----------------------------------------------------------------------------


def pay(port: int) -> tuple[int, int | None, str | None]:
    """Asks a web service to pay an invoice: the answer's status, its fence, and Retry-After."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=LIMIT_S)
    with contextlib.closing(connection):
        connection.request("POST", "/invoices/17/pay")
        answer = connection.getresponse()
        body = answer.read()
        fence = json.loads(body)["fence"] if answer.status == 200 else None
        return answer.status, fence, answer.getheader("Retry-After")


def listens(port: int) -> bool:
    with socket.socket() as attempt:
        return attempt.connect_ex(("127.0.0.1", port)) == 0


def web_service(command: list[str], folder: Path) -> None:
    """It works under the lock, says 409 when that is taken, and 503 when there is no server."""
    port = free_port()
    command = [part.replace("PORT", str(port)) for part in command]
    with private_server("debug") as url, fencelock.connect(url) as client:
        with running(command, folder, FENCELOCK_URL=url, PORT=str(port)) as program:
            eventually(lambda: listens(port), "the service's port")
            status, first, _ = pay(port)
            assert status == 200
            with client.lock("invoice-17", ttl=60):
                assert pay(port) == (409, None, None)
            status, second, _ = pay(port)
            assert status == 200
            assert first is not None
            assert second is not None
            assert second > first
            program.stop()
        assert client.inspect("invoice-17").holders == ()
    with private_server("debug") as url:
        program = Program(command, folder, FENCELOCK_URL=url, PORT=str(port))
        eventually(lambda: listens(port), "the service's port")
        assert pay(port)[0] == 200
    try:
        assert pay(port) == (503, None, "5")
    finally:
        program.kill()


def worker(command: list[str], folder: Path) -> None:
    """It finishes its work, and leaves no lock."""
    with private_server("debug") as url, fencelock.connect(url) as client:
        with running(command, folder, FENCELOCK_URL=url) as program:
            eventually(lambda: program.printed("begun under fence") > 1, "the second piece of work")
            # Some that start programs send it twice.
            program.process.send_signal(signal.SIGTERM)
            program.stop()
            lines = program.log.read_text().splitlines()
        assert client.inspect("send-invoices").holders == ()
        assert lines[-1] == "told to stop"
        assert lines[-2] == "finished", lines


def celery(command: list[str], folder: Path) -> None:
    """A task whose lock is taken comes again; the client was made before the workers' fork."""
    send = [sys.executable, "-c", "import tasks; tasks.send_invoice.delay(17)"]
    with private_server("debug") as url, fencelock.connect(url) as client:
        environment = os.environ | {"FENCELOCK_URL": url}
        with running(command, folder, FENCELOCK_URL=url) as program:
            with client.lock("customer-17", ttl=60):
                subprocess.run(send, cwd=folder, env=environment, check=True)
                eventually(lambda: program.printed("Retry in 1.0s"), "the task's second try")
            eventually(lambda: program.printed("sending under fence"), "the task")
            program.stop()
        assert client.inspect("customer-17").holders == ()


# --- how each is started -------------------------------------------------------------------------


def django(folder: Path) -> list[str]:
    for name, text in DJANGO.items():
        (folder / name).write_text(text)
    settings = "DJANGO_SETTINGS_MODULE=settings"
    with private_server("debug") as url:
        prepare = ["env", settings, f"FENCELOCK_URL={url}", sys.executable, "prepare.py"]
        subprocess.run(prepare, cwd=folder, check=True)
    command = "gunicorn --preload --bind 127.0.0.1:PORT django.core.wsgi:get_wsgi_application()"
    return ["env", settings, *PYTHON, *command.split()]


def node(name: str) -> list[str]:
    return [os.environ.get("FENCELOCK_NODE", "node"), str(NODE / name)]


CELERY = "celery -A tasks worker --loglevel INFO --concurrency 2 --without-mingle --without-gossip"
Use = Callable[[list[str], Path], None]
PROGRAMS: dict[str, tuple[Use, Callable[[Path], list[str]]]] = {
    "fastapi": (web_service, lambda _: [*PYTHON, "uvicorn", "app:app", "--port", "PORT"]),
    "django": (web_service, django),
    "express": (web_service, lambda _: node("express/server.mjs")),
    "http.mts": (web_service, lambda _: node("http.mjs")),
    "celery": (celery, lambda _: [sys.executable, "-m", *CELERY.split()]),
    "axum.rs": (web_service, lambda _: [str(TARGET / "debug/axum")]),
    "stopping.py": (worker, lambda _: [sys.executable, "-W", "error", "stopping.py"]),
    "stopping.mts": (worker, lambda _: node("stopping.mjs")),
    "stopping.rs": (worker, lambda _: [str(TARGET / "debug/stopping")]),
}


def documented() -> dict[str, dict[str, str]]:
    """The files of each program."""
    programs: dict[str, dict[str, str]] = {}
    for page in sorted((ROOT / "docs").glob("*.md")):
        for name, code in FILE.findall(page.read_text()):
            program, _, inner = name.partition("/")
            # These belong to check_c.py, check_others.py and check_postgres.py.
            if program not in ("examples", "bindings", "postgres"):
                programs.setdefault(program, {})[inner or name] = code
    return programs


def build(programs: dict[str, dict[str, str]]) -> None:
    """Builds what is in Rust and TypeScript."""
    # As the workspace's tests are built, so that little is built twice.
    cargo_build(
        "--workspace", "--bin", "fencelock-testserver", "--bin", "axum", "--bin", "stopping"
    )
    typescript = []
    for program, files in programs.items():
        for name, code in files.items():
            if name.endswith(".rs") and (ROOT / "docs/examples" / name).read_text() != code:
                raise SystemExit(f"docs/examples/{name} is not what its page shows")
            if name.endswith(".mts"):
                file = NODE / (name if program == name else f"{program}/{name}")
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_text(code)
                typescript.append(str(file))
    options = {"rootDir": ".", "outDir": "."}
    config = {"extends": "../../tsconfig.json", "compilerOptions": options, "include": typescript}
    (NODE / "tsconfig.json").write_text(json.dumps(config | {"exclude": []}))
    subprocess.run([ROOT / "node/node_modules/.bin/tsc", "-p", NODE], check=True)


def check(name: str, files: dict[str, str]) -> None:
    use, start = PROGRAMS[name]
    with tempfile.TemporaryDirectory() as folder:
        for file, code in files.items():
            path = Path(folder) / file
            path.parent.mkdir(exist_ok=True)
            path.write_text(code)
        use(start(Path(folder)), Path(folder))


def main() -> int:
    programs = documented()
    build(programs)
    good = 0
    for name, files in programs.items():
        try:
            check(name, files)
            good += 1
        except (AssertionError, OSError, subprocess.SubprocessError):
            print(f"{name} failed:")
            traceback.print_exc()
    print(f"{good} of {len(programs)} services and workers, examples in the documentation, work")
    return 0 if good == len(programs) else 1


if __name__ == "__main__":
    sys.exit(main())
