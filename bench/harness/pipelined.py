"""Measures the server's peak rate for fencelock's acquire script, with redis-benchmark."""

import hashlib
import os
import re
import socket
import subprocess

from harness import scripts
from harness.adapter_process import ContenderError

# The number of connections, and each connection's pipeline depth.
SHAPES = [(50, 1), (50, 16), (1, 64)]


def _load(port: int) -> str:
    text = scripts.source("acquire")
    with socket.create_connection(("127.0.0.1", port)) as connection:
        prefix = b"*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n"
        connection.sendall(prefix + b"$%d\r\n%s\r\n" % (len(text), text))
        replies = connection.makefile("rb")
        sha = (replies.readline() and replies.readline()).decode().strip()
    if sha != hashlib.sha1(text).hexdigest():
        raise ContenderError(f"SCRIPT LOAD: {sha}")
    return sha


def pipelined(port: int, core: int, calls: int) -> dict[str, float]:
    """Returns calls per second for each shape. A call grants one of 100,000 locks for 1 ms."""
    sha, figures = _load(port), {}
    locks = "__rand_int__"
    keys = [f"b:{locks}", f"{{b:{locks}}}:fl:f", f"{{b:{locks}}}:fl:q", f"{{b:{locks}}}:fl:w"]
    arguments = [f"fl1-{locks}", "1", ""]
    for connections, pipeline in SHAPES:
        command = ["redis-benchmark", "-p", str(port), "-q", "-r", "100000", "-n", str(calls)]
        command += ["-c", str(connections), "-P", str(pipeline)]
        command += ["EVALSHA", sha, "5", *keys, scripts.WATERMARK, *arguments]
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            check=False,
            preexec_fn=lambda: os.sched_setaffinity(0, {core}),
        )
        found = re.findall(r"([0-9.]+) requests per second", done.stdout)
        if not found:
            raise ContenderError(f"redis-benchmark: {done.stdout[-300:]}{done.stderr[-300:]}")
        description = f"{connections} connections, {pipeline} in a pipeline each"
        figures[description] = float(found[-1])
    return figures
