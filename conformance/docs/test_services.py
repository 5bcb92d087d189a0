"""Starts the web services and workers of the manual, uses them, and stops them by SIGTERM.

A program is one marked example, or several whose names begin with one folder. Those in Rust are
files in docs/examples.
"""

import contextlib
import http.client
import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import fencelock
import pytest
from pages import ROOT, marked
from programs import (
    HANG_LIMIT,
    NODE,
    PYTHON,
    Program,
    build,
    free_port,
    interrupt_worker,
    run,
    rust_program,
    server,
    with_single_attempts,
    write_files,
)

SERVICES = ["fastapi/", "django/", "express/", "axum.rs"]
WORKERS = ["stopping.py", "stopping_aio.py", "stopping.mts", "stopping.rs"]
CLAIMED = {name + rest for name in [*SERVICES, *WORKERS, "celery/"] for rest in marked(name)}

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


def prepare_django(folder: Path) -> list[str]:
    write_files(folder, DJANGO)
    settings = ["env", "DJANGO_SETTINGS_MODULE=settings"]
    with server() as url:
        run([*settings, sys.executable, "prepare.py"], folder, {"FENCELOCK_URL": url})
    gunicorn = "gunicorn --preload --bind 127.0.0.1:{port} django.core.wsgi:get_wsgi_application()"
    return [*settings, *PYTHON, "-m", *gunicorn.split()]


@contextlib.contextmanager
def compiled_typescript(name: str, code: str) -> Iterator[Path]:
    # Only a program below node/ can import the package by its name.
    with tempfile.TemporaryDirectory(dir=ROOT / "node/build", prefix="service-") as folder:
        config = {
            "extends": "../../tsconfig.json",
            "compilerOptions": {"rootDir": ".", "outDir": "."},
            "include": [name],
            "exclude": [],
        }
        write_files(Path(folder), {name: code, "tsconfig.json": json.dumps(config)})
        build([ROOT / "node/node_modules/.bin/tsc", "-p", folder])
        yield Path(folder, name).with_suffix(".mjs")


@pytest.fixture
def command(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[list[str]]:
    """Writes and builds a program. In its command, `{port}` stands for the port to listen on."""
    name: str = request.param
    files = {rest or name: with_single_attempts(code) for rest, code in marked(name).items()}
    write_files(tmp_path, files)
    if name == "fastapi/":
        yield [*PYTHON, "-m", "uvicorn", "app:app", "--port", "{port}"]
    elif name == "django/":
        yield prepare_django(tmp_path)
    elif name.endswith(".py"):
        yield [*PYTHON, name]
    elif name.endswith(".rs"):
        yield [rust_program(name.removesuffix(".rs"))]
    else:
        ((file, code),) = files.items()
        with compiled_typescript(file, code) as program:
            yield [NODE, str(program)]


def start_service(command: list[str], folder: Path, url: str, port: int) -> Program:
    command = [part.replace("{port}", str(port)) for part in command]
    return Program(command, folder, FENCELOCK_URL=url, PORT=str(port))


def pay(port: int) -> tuple[int, int, str | None]:
    """Pays an invoice. Returns the status, the fencing token or 0, and Retry-After."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=HANG_LIMIT)
    with contextlib.closing(connection):
        connection.request("POST", "/invoices/17/pay")
        response = connection.getresponse()
        body = response.read()
        fence = json.loads(body)["fence"] if response.status == 200 else 0
        return response.status, fence, response.getheader("Retry-After")


def cases(names: list[str]) -> list[object]:
    """Marks the examples in Rust as long, as they need a build of their own. Lint compiles them."""
    return [pytest.param(name, marks=[pytest.mark.long] * name.endswith(".rs")) for name in names]


@pytest.mark.parametrize("command", cases(SERVICES), indirect=True)
def test_service_pays_under_the_lock(command: list[str], tmp_path: Path) -> None:
    """The service responds with 409 while the lock is taken, and with 503 without a server."""
    port = free_port()
    with server() as url, fencelock.connect(url) as client:
        with start_service(command, tmp_path, url, port) as service:
            service.wait_for_port(port)
            status, first, _ = pay(port)
            assert status == 200
            with client.lock("invoice-17", ttl=300):
                refused = pay(port)
            assert refused[0] != 200, "[broken promise] the service paid while the lock was taken"
            assert refused == (409, 0, None)
            status, second, _ = pay(port)
            assert status == 200
            assert second > first, "[broken promise] the fencing token did not rise"
            service.stop()
        assert client.inspect("invoice-17").holders == ()
    with contextlib.ExitStack() as redis:
        url = redis.enter_context(server())
        with start_service(command, tmp_path, url, port) as service:
            service.wait_for_port(port)
            assert pay(port)[0] == 200
            redis.close()
            assert pay(port) == (503, 0, "5")


@pytest.mark.parametrize("command", cases(WORKERS), indirect=True)
def test_worker_finishes_and_releases_at_sigterm(
    command: list[str], redis_url: str, tmp_path: Path
) -> None:
    interrupt_worker(command, tmp_path, redis_url)
    with fencelock.connect(redis_url) as client:
        assert client.inspect("send-invoices").holders == ()


def test_celery_retries_a_task_whose_lock_is_taken(redis_url: str, tmp_path: Path) -> None:
    """The example makes its client before Celery forks the workers."""
    write_files(tmp_path, marked("celery/"))
    celery = "-A tasks worker --loglevel INFO --concurrency 2 --without-mingle --without-gossip"
    command = [sys.executable, "-m", "celery", *celery.split()]
    send = [sys.executable, "-c", "import tasks; tasks.send_invoice.delay(17)"]
    env = {"FENCELOCK_URL": redis_url, "CELERY_BROKER_URL": redis_url}
    with fencelock.connect(redis_url) as client:
        with Program(command, tmp_path, **env) as worker:
            with client.lock("customer-17", ttl=300):
                run(send, tmp_path, env)
                worker.wait_for_output("Retry in 1.0s")
            worker.wait_for_output("sending with fencing token")
            worker.stop()
        assert client.inspect("customer-17").holders == ()
