"""Runs the recipes of the manual in processes that a test leads from event to event."""

import contextlib
import json
import os
import queue
import re
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import fencelock
import redis
from programs import HANG_LIMIT, NODE, PYTHON, write_files

# In seconds. Only the lease of a worker that is to be killed may expire.
LONG_TTL, SHORT_TTL = 300, 3
Event = list[Any]


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + HANG_LIMIT
    while not condition():
        assert time.monotonic() < deadline, f"waited {HANG_LIMIT} s for {what}"
        time.sleep(0.02)


class Network:
    """A proxy in front of Redis. During an outage, it closes every connection."""

    def __init__(self, url: str) -> None:
        self._server = ("127.0.0.1", urlsplit(url).port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._mutex = threading.Lock()
        self._sockets: list[socket.socket] = []
        self._is_cut = False
        self.refusals = 0
        self.url = f"redis://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        with self._mutex:
            self._is_cut = True
            for one in self._sockets:
                with one, contextlib.suppress(OSError):
                    one.shutdown(socket.SHUT_RDWR)
            self._sockets.clear()

    def restore(self) -> None:
        self._is_cut = False

    def close(self) -> None:
        self.cut()
        with self._listener:
            self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._join(self._listener.accept()[0])

    def _join(self, client: socket.socket) -> None:
        with self._mutex:
            if self._is_cut:
                client.close()
                self.refusals += 1
                return
            server = socket.create_connection(self._server)
            self._sockets += [client, server]
            for ends in [(client, server), (server, client)]:
                ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._forward, args=ends, daemon=True).start()

    @staticmethod
    def _forward(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class Worker:
    """A process of recipe_worker.py or recipe_worker.mjs."""

    def __init__(self, command: list[str], folder: str, url: str) -> None:
        self.events: queue.Queue[Event] = queue.Queue()
        # Node would spend a third of its start on extra certificates.
        env = os.environ | {"FENCELOCK_URL": url, "REDIS_URL": url, "NODE_EXTRA_CA_CERTS": ""}
        self._process = subprocess.Popen(
            command, cwd=folder, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def send(self, *words: object) -> None:
        """Begins a call, or answers a callback."""
        print(json.dumps(words), file=self._process.stdin, flush=True)

    def next(self) -> Event:
        wait_until(self.events.qsize, "an event of a worker")
        return self.events.get()

    def call(self, *words: object) -> Event:
        """Calls a function, and returns the first event."""
        self.send(*words)
        return self.next()

    def answer(self, value: object = None) -> Event:
        """Lets the pending callback return, and returns the next event."""
        return self.call("return", value)

    def kill(self) -> None:
        with self._process:
            self._process.kill()
            self._reader.join()

    def _read(self) -> None:
        assert self._process.stdout
        for line in self._process.stdout:
            self.events.put(json.loads(line))
        self.events.put(["exited"])


def first_to_report(workers: list[Worker]) -> list[Worker]:
    """Waits for an event, and returns the workers, beginning with the one that has it."""
    wait_until(lambda: any(one.events.qsize() for one in workers), "an event of any worker")
    return sorted(workers, key=lambda one: one.events.empty())


class Stage(contextlib.ExitStack):
    """A Redis, and workers in one runtime: python, gevent, asyncio or node.

    With `-transaction` after a runtime of Python, each call is inside a transaction.
    `files` are the recipes and the worker's program.
    """

    def __init__(self, url: str, runtime: str, files: dict[str, str], folder: Path) -> None:
        super().__init__()
        self._url, self._files, self._folder = url, files, folder
        self._runtime, *self._modes = runtime.split("-")
        self.is_python = runtime != "node"
        self.redis: Any = self.enter_context(redis.Redis.from_url(url, decode_responses=True))
        self.locks = self.enter_context(fencelock.connect(url))
        self.network = Network(url)
        self.callback(self.network.close)

    def start(
        self,
        recipe: str,
        *,
        ttl: int = LONG_TTL,
        timeout: int = LONG_TTL,
        behind_network: bool = False,
    ) -> Worker:
        """Starts a worker. It runs the page's code with other times, given in seconds."""
        if self._runtime == "asyncio":
            recipe += "_aio"
        file = f"{recipe}.py" if self.is_python else f"{recipe}.mjs"
        code = self._files[file]
        for option, seconds in {"ttl": ttl, "timeout": timeout}.items():
            value = seconds if self.is_python else seconds * 1000
            code = re.sub(rf"\b({option}(?:=|: |\())[\d_]+", rf"\g<1>{value}", code)
        folder = self.enter_context(tempfile.TemporaryDirectory(dir=self._folder))
        # A busy machine must not run into the timeouts of the Redis clients, either.
        files = {
            name: text.replace(
                "socket_timeout=5", f"socket_timeout={LONG_TTL}, timeout={LONG_TTL}"
            ).replace("commandTimeout: 5000", f"commandTimeout: {LONG_TTL * 1000}")
            for name, text in self._files.items()
        }
        write_files(Path(folder), files | {file: code})
        command = [*PYTHON, "recipe_worker.py"] if self.is_python else [NODE, "recipe_worker.mjs"]
        if self._runtime == "gevent":
            command[-1:-1] = ["-m", "gevent.monkey"]
        worker = Worker(
            [*command, recipe, *self._modes],
            folder,
            self.network.url if behind_network else self._url,
        )
        self.callback(worker.kill)
        return worker

    def wait_for_waiters(self, lock: str, count: int) -> None:
        wait_until(lambda: self.locks.inspect(lock).waiters == count, f"{count} waiters of {lock}")

    def wait_until_free(self, lock: str) -> None:
        wait_until(lambda: not self.locks.inspect(lock).holders, f"the end of the lease of {lock}")

    def lose_unnoticed(self, lock: str) -> None:
        """Ends a lease without notifying its holder, so that only Redis can refuse a write."""
        assert self.redis.delete(lock) == 1
