"""Runs the examples in Go, Java and Ruby. Each is a file, which a page shows or links to."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fencelock
import pytest
from pages import marked
from private_server import ROOT, TARGET
from programs import GO, JAVA, Command, Program, build, free_port, run

# Programs that take a lock, print its fencing token, and exit.
PROGRAMS = [
    "bindings/go/examples/lock/main.go",
    "bindings/go/goredisfencelock/example/main.go",
    "bindings/go/otelfencelock/example/main.go",
    "bindings/jvm/examples/java/Checkout.java",
    "bindings/jvm/examples/java/FencedWrites.java",
    "bindings/jvm/examples/java/Following.java",
    "bindings/jvm/examples/java/Invoice.java",
    "bindings/jvm/examples/java/Measured.java",
    "bindings/jvm/examples/java/Passing.java",
    "bindings/jvm/examples/java/Reentrant.java",
    "bindings/jvm/examples/java/Rotating.java",
    "bindings/ruby/examples/checkout.rb",
    "bindings/ruby/examples/lock.rb",
    "bindings/ruby/examples/metrics.rb",
]
GO_SERVICE = "bindings/go/examples/service/main.go"
CLAIMED = {*PROGRAMS, GO_SERVICE} & marked().keys()


@pytest.fixture(scope="session")
def class_path(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Compiles all Java examples together, as the compiler's start takes most of its time."""
    classes, libraries = tmp_path_factory.mktemp("classes"), f"{TARGET}/jvm/lib/*"
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", libraries]
    build([*javac, "-d", classes, *(name for name in PROGRAMS if name.endswith(".java"))], ROOT)
    return f"{libraries}:{classes}"


def prepare(name: str, folder: Path, request: pytest.FixtureRequest) -> Command:
    """Builds an example if its language needs that, and returns the command that runs it."""
    file = ROOT / name
    if file.suffix == ".go":
        build([GO, "build", "-o", folder / "example", "."], file.parent)
        return [folder / "example"]
    if file.suffix == ".java":
        return [*JAVA, "-cp", request.getfixturevalue("class_path"), file.stem]
    return ["ruby", f"-I{ROOT}/bindings/ruby/lib", file]


@pytest.mark.parametrize("name", PROGRAMS)
def test_example_writes_under_a_fence(
    name: str, redis_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    # Rotating.java reads this password. A server without one accepts any for its default user.
    (tmp_path / "token").write_text("any")
    variables = {"FENCELOCK_URL": redis_url, "REDIS_URL": redis_url}
    output = run(prepare(name, tmp_path, request), tmp_path, variables)
    assert "writing with fencing token" in output


def test_go_service_waits_for_the_lock_and_releases_it(
    redis_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    command, port = prepare(GO_SERVICE, tmp_path, request), free_port()
    address = f"http://127.0.0.1:{port}/invoices/17/pay"
    pay = ["curl", "--silent", "--show-error", "--fail", "-X", "POST", address]
    with (
        fencelock.connect(redis_url) as client,
        ThreadPoolExecutor() as pool,
        Program(command, tmp_path, FENCELOCK_URL=redis_url, PORT=str(port)) as service,
    ):
        service.wait_for_port(port)
        with client.lock("invoice-17", ttl=300):
            response = pool.submit(run, pay)
            service.wait_for(
                lambda: response.done() or client.inspect("invoice-17").waiters == 1,
                "the request to queue",
            )
            if response.done():
                pytest.fail(f"[broken promise] the lock is taken, but: {response.result()}")
        assert "paid with fencing token" in response.result()
        service.stop()
        assert client.inspect("invoice-17").holders == ()
