"""The registries of a rehearsal, on 127.0.0.1, and the outage that interrupts them."""

from __future__ import annotations

import contextlib
import http.client
import http.server
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from machine import empty_folder, tool
from stand_ins import Crates, GitHub, MavenCentral, Registry, Request, Response, RubyGems
from workflow import RehearsalError

_START_LIMIT_S = 120
_VERDACCIO = """\
storage: storage
max_body_size: 1000mb
packages:
  "**": { access: $all, publish: $all }
"""


@dataclass
class _Server:
    """A real registry, which listens on a port."""

    port: int

    def respond(self, request: Request) -> Response:
        headers = request.headers | {"accept-encoding": "identity"}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            connection.request(request.method, request.url, request.body, headers)
            response = connection.getresponse()
            return response.status, response.read()


class _Front(http.server.ThreadingHTTPServer):
    """Passes requests on to a registry, unless that is in an outage."""

    def __init__(self, registry: Registry) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.registry = registry
        self.uploads_left: int | None = None


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: _Front

    def handle(self) -> None:
        # A client that meets the outage exits, and resets its other connections.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def _serve(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        headers = {name.lower(): value for name, value in self.headers.items()}
        is_upload = self.command in ("POST", "PUT") and not self.path.endswith("/graphql")
        if is_upload and self.server.uploads_left == 0:
            status, content = 503, b"the rehearsal's outage"
        else:
            if is_upload and self.server.uploads_left:
                self.server.uploads_left -= 1
            status, content = self.server.registry.respond(
                Request(self.command, self.path, headers, body)
            )
        self.send_response(status)
        self.send_header("content-type", "application/json" if content[:1] == b"{" else "text/html")
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = _serve

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing, as the clients' output is in the jobs' logs."""


@contextlib.contextmanager
def _run_server(command: Sequence[str | Path], folder: Path) -> Iterator[_Server]:
    """Runs a server in a folder. `{port}` in the command stands for a free port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    words = [str(word).replace("{port}", str(port)) for word in command]
    with (
        (folder.with_suffix(".log")).open("w") as log,
        subprocess.Popen(words, cwd=folder, stdout=log, stderr=subprocess.STDOUT) as process,
    ):
        try:
            deadline = time.monotonic() + _START_LIMIT_S
            while not _is_listening(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RehearsalError(f"a registry has not started; see {log.name}")
                time.sleep(0.1)
            yield _Server(port)
        finally:
            process.terminate()


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@dataclass
class Registries:
    """Where the jobs publish."""

    origin: Path
    """The bare repository that the jobs check out, and to which they push."""
    _fronts: dict[str, _Front] = field(default_factory=dict)

    def url(self, name: str) -> str:
        """Returns the address of `pypi`, `npm`, `rubygems`, `crates`, `maven` or `github`."""
        return f"http://127.0.0.1:{self._fronts[name].server_port}"

    @contextlib.contextmanager
    def serve(self, folder: Path) -> Iterator[None]:
        """Runs empty registries, which keep their files below a folder."""
        pypi = [sys.executable, "-m", "pypiserver", "run", "-i", "127.0.0.1", "-p", "{port}"]
        pypi += ["-a", ".", "-P", ".", "--disable-fallback", "."]
        npm = ["node", f"{tool('verdaccio')}/node_modules/.bin/verdaccio"]
        npm += ["--config", "config.yaml", "--listen", "127.0.0.1:{port}"]
        (empty_folder(folder / "npm") / "config.yaml").write_text(_VERDACCIO)
        with contextlib.ExitStack() as stack:
            registries: dict[str, Registry] = {
                "pypi": stack.enter_context(_run_server(pypi, empty_folder(folder / "pypi"))),
                "npm": stack.enter_context(_run_server(npm, folder / "npm")),
                "rubygems": RubyGems(),
                "crates": Crates(),
                "maven": MavenCentral(),
                "github": GitHub(),
            }
            for name, registry in registries.items():
                front = self._fronts[name] = stack.enter_context(_Front(registry))
                threading.Thread(target=front.serve_forever, daemon=True).start()
                stack.callback(front.shutdown)
            yield

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Makes each registry fail in the middle of a job: after one upload, if more follow."""
        for name, front in self._fronts.items():
            front.uploads_left = 0 if name in ("crates", "maven") else 1
        hook = self.origin / "hooks/pre-receive"
        hook.write_text('#!/bin/sh\necho "the rehearsal\'s outage"\nexit 1\n')
        hook.chmod(0o755)
        try:
            yield
        finally:
            hook.unlink()
            for front in self._fronts.values():
                front.uploads_left = None
