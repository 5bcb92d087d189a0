"""Starts Windows programs under wine, and controls them: see `actor.c`."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Any

from shell import HANG_LIMIT, eventually

PROGRAMS = Path(os.environ["FENCELOCK_WINE_PROGRAMS"])
WINE = ["wine", str(PROGRAMS / "fencelock.exe")]
CTRL_C, CTRL_BREAK, CTRL_CLOSE = 0, 1, 2
INTERRUPTED = 0xC000013A
DETACHED, NEW_GROUP, BREAKAWAY = 0x8, 0x200, 0x01000000


def fencelock(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*WINE, *words], input="", capture_output=True, text=True, timeout=HANG_LIMIT
    )


def show(name: str) -> Any:
    return json.loads(fencelock("show", name, "--json").stdout)


def await_waiter(name: str) -> None:
    eventually(lambda: show(name)["queue"], "a run waits")


class Actor:
    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(HANG_LIMIT)
        self.connection = connection
        self.lines = connection.makefile("rb", buffering=0)
        self.name, pid = self.read().split()
        self.pid = int(pid)

    def read(self) -> str:
        """Returns the actor's next line; empty if it has exited."""
        with suppress(ConnectionResetError):
            return self.lines.readline().decode().removesuffix("\n")
        return ""

    def send(self, command: str) -> None:
        self.connection.sendall(f"{command}\n".encode())

    def request(self, command: str) -> str:
        self.send(command)
        return self.read()

    def number(self, command: str) -> int:
        return int(self.request(command).split()[1])

    def start(self, line: str, flags: int = 0) -> int:
        """Starts a process, and returns its id; 0 if Windows refuses."""
        return self.number(f"start {flags}:{line}")

    def code(self) -> int:
        """Waits for the process that the actor started last, and returns its exit code."""
        return self.number("wait")

    def has_ended(self) -> bool:
        return bool(select.select([self.connection], [], [], 0)[0]) and not self.read()

    def ends(self) -> None:
        assert self.read() == ""


class Stage:
    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(HANG_LIMIT)
        self.actors: list[Actor] = []
        self.processes: list[subprocess.Popen[bytes]] = []

    def begin(self, command: list[str], log: str) -> subprocess.Popen[bytes]:
        with Path(log).open("ab") as file:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.processes.append(process)
        return process

    def fencelock(self, *words: str) -> subprocess.Popen[bytes]:
        """Starts fencelock without a console. Its output goes to the file `said`."""
        return self.begin([*WINE, *words], "said")

    def shell(self) -> Actor:
        """An actor that starts programs as Windows does, and sees their whole exit codes."""
        self.begin(["wine", str(PROGRAMS / "actor.exe"), "shell"], "said")
        return self.meet("shell")

    def meet(self, name: str) -> Actor:
        """Waits for the next actor to start, which must have this name."""
        self.actors.append(Actor(self.listener.accept()[0]))
        assert self.actors[-1].name == name
        return self.actors[-1]

    def family(self) -> list[Actor]:
        """The actor `command`, and a grandchild with a group of its own whose parent has ended."""
        command = self.meet("command")
        command.start("actor child")
        child = self.meet("child")
        child.start("actor grandchild", DETACHED | NEW_GROUP)
        grandchild = self.meet("grandchild")
        child.send("exit 0")
        child.ends()
        return [command, grandchild]

    def has_crashed(self) -> bool:
        """Whether the first actor is gone, which only a crash of wine's server causes."""
        return bool(self.actors) and (
            self.actors[0].has_ended() or not self.actors[0].request("line")
        )

    def close(self) -> None:
        """Lets all actors exit, one by one. Wine 8's server may crash if a socket closes
        while the process at its other end is being killed."""
        has_crashed = self.has_crashed()
        self.listener.close()
        while self.actors:
            actor = self.actors.pop()
            with actor.connection, actor.lines, suppress(OSError):
                if not actor.has_ended():
                    actor.send("exit 0")
                while actor.read():
                    pass
        for process in self.processes:
            with suppress(subprocess.TimeoutExpired):
                process.wait(5)
            process.kill()
            process.wait()
        assert not has_crashed, "wine's server has crashed, so the test shows nothing"
