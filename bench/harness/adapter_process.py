"""One adapter process, driven by the line protocol of bench/README.md."""

import os
import selectors
import subprocess
import tempfile
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from harness import pinned


class ContenderError(Exception):
    """A contender failed or replied wrongly. The run continues with the others."""


class ContenderTimeoutError(ContenderError):
    """A contender did not reply in time."""


class AdapterProcess:
    def __init__(self, command: Sequence[str], core: int, limit_s: float = 60.0) -> None:
        self._limit_s = limit_s
        # A file, because stderr is only read at the end, and a full pipe would block.
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115
        self._buffer = b""
        try:
            self._process = pinned.start(command, core, self._errors)
        except OSError as error:
            raise ContenderError(f"cannot start {command[0]}: {error.strerror}") from error
        assert self._process.stdin and self._process.stdout
        self._input, self._output = self._process.stdin, self._process.stdout
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._output, selectors.EVENT_READ)
        self.features = dict(word.split("=", 1) for word in self.request("hello"))
        self.warm_steps: set[str] = set()
        """The steps of a warm-up that this process has run."""

    def move(self, cores: Collection[int]) -> None:
        """Pins the process to `cores`."""
        pinned.move(self._process.pid, cores)

    def resident_bytes(self) -> int:
        """Returns the process's resident set size."""
        for line in Path(f"/proc/{self._process.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) * 1024
        raise self._failure("ended")

    def descriptors(self) -> int:
        return len(list(Path(f"/proc/{self._process.pid}/fd").iterdir()))

    def connections_to(self, port: int) -> int:
        """Returns how many TCP connections this process has to `port`.

        The server's own count can't tell that: it also changes when another contender's pool
        closes idle connections.
        """
        process = Path(f"/proc/{self._process.pid}")
        open_files = set()
        for descriptor in (process / "fd").iterdir():
            with suppress(FileNotFoundError):  # Closed since the listing.
                open_files.add(str(descriptor.readlink()))
        tables = [path.read_text() for path in (process / "net").glob("tcp*")]
        rows = [line.split() for table in tables for line in table.splitlines()[1:]]
        # Column 2 is the remote address, and column 9 the socket's inode.
        sockets = {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}")}
        return len(sockets & open_files)

    def cpu_seconds(self) -> float:
        """Returns the CPU time that all its threads have used."""
        fields = Path(f"/proc/{self._process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def request(self, request: str) -> list[str]:
        self.send(request)
        return self.read_reply()

    def send(self, request: str) -> None:
        try:
            self._input.write(request.encode() + b"\n")
            self._input.flush()
        except BrokenPipeError as error:
            raise self._failure("ended") from error

    def read_reply(self, first: str = "ok", limit_s: float | None = None) -> list[str]:
        line = self._line(limit_s or self._limit_s)
        words = line.split()
        if not words or words[0] != first:
            raise self._failure(f"answered {line!r}")
        return words[1:]

    def read_stderr(self) -> str:
        self._errors.seek(0)
        return self._errors.read().decode(errors="replace")

    def kill(self) -> None:
        """Kills the process at once, like a crash."""
        self._process.kill()

    def stop(self) -> None:
        """Closes stdin, which asks the process to exit, and kills it after 5 s."""
        self._input.close()
        try:
            self._process.wait(timeout=5)
        except subprocess.TimeoutExpired:
            pass
        finally:
            self._process.kill()
            self._process.wait()
            self._output.close()
            self._errors.close()

    def _line(self, limit_s: float) -> str:
        deadline = time.monotonic() + limit_s
        while b"\n" not in self._buffer:
            if not self._selector.select(deadline - time.monotonic()):
                raise self._failure(f"gave no answer within {limit_s:.0f} s", ContenderTimeoutError)
            data = os.read(self._output.fileno(), 1 << 16)
            if not data:
                raise self._failure("ended")
            self._buffer += data
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line.decode()

    def _failure(self, what: str, kind: type[ContenderError] = ContenderError) -> ContenderError:
        tail = self.read_stderr().strip()[-2000:]
        return kind(f"{what}; its stderr ends with: {tail}" if tail else what)
