"""Measures the backend for Kubernetes on a private API server: bench/kubernetes.py [ROUNDS].

The rival is the four requests with which client-go's leader election acquires and releases a Lease:
it reads and replaces the Lease twice. This script sends them itself. etcd waits for the disk.

So that both sides pay for one interpreter, fencelock runs in Python. Build it first:
`FENCELOCK_PROFILE=release scripts/build/python.sh`.
"""

import http.client
import json
import ssl
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from harness.contenders import BENCH, OUT, python
from harness.participant import Participant, start_participant, time_hand_offs

sys.path.append(str(BENCH.parent / "scripts"))
from private_server import cargo_build, private_server

CLIENT_CORE = 1
PAIRS, HAND_OVERS = 50, 10
VERBS = ["get", "create", "patch", "watch", "list", "delete", "update"]


class ClientGo:
    """The requests of client-go, on one connection."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        options = dict(parse_qsl(parts.query))
        tls = ssl.create_default_context(cafile=options["tls_ca"])
        self.connection = http.client.HTTPSConnection(parts.netloc, context=tls)
        self.token = Path(options["password_file"]).read_text()
        self.leases = f"/apis/coordination.k8s.io/v1/namespaces{parts.path}/leases"
        spec = {"leaseDurationSeconds": 15}
        self.call("POST", self.leases, {"metadata": {"name": "rival"}, "spec": spec})

    def call(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        self.connection.request(method, path, json.dumps(body).encode() if body else None, headers)
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, text
        return json.loads(text)

    def pair(self) -> float:
        """Returns the time of an acquire and a release, in ms."""
        begun, path = time.perf_counter(), f"{self.leases}/rival"
        for holder in ("me", ""):
            lease = self.call("GET", path)
            lease["spec"]["holderIdentity"] = holder
            self.call("PUT", path, lease)
        return (time.perf_counter() - begun) * 1e3


def pairs(ours: Participant) -> list[float]:
    return [int(word) / 1e6 for word in ours.first.request(f"pair {ours.lock} {PAIRS}")]


def hand_overs(ours: Participant) -> list[float]:
    """Returns the times from a release to the acquire in another process, in ms."""
    return [nanos / 1e6 for nanos in time_hand_offs(ours, [0.3] * HAND_OVERS)]


def count_lines() -> tuple[int, int]:
    """Returns the backend's lines without tests: all, and those with code."""
    source = BENCH.parent / "core/src"
    files = [*source.glob("protocol/kubernetes/*.rs"), source / "base/url/kubernetes.rs"]
    texts = [file.read_text() for file in files if file.name != "tests.rs"]
    lines = [line.strip() for text in texts for line in text.split("mod tests {")[0].splitlines()]
    return len(lines), sum(bool(line) and not line.startswith("//") for line in lines)


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 10
    subprocess.run([BENCH.parent / "scripts/setup/setup.sh", "kubernetes"], check=True)
    cargo_build("--workspace", "--no-default-features", "--bin", "fencelock-testserver")
    contender = python("fencelock-python", "fencelock, Python", "fencelock_py.py")
    OUT.mkdir(exist_ok=True)
    with private_server("debug", "kubernetes", *VERBS) as url:
        ours, rival = start_participant(contender, url, CLIENT_CORE), ClientGo(url)
        own, theirs, handed = [], [], []
        # Both take turns, so that noise affects them alike.
        for _ in range(rounds):
            own += pairs(ours)
            theirs += [rival.pair() for _ in range(PAIRS)]
            handed += hand_overs(ours)
        ours.shrink(0)
    pair, rivals_pair = statistics.median(own), statistics.median(theirs)
    print(f"pair: {pair:.1f} ms, {pair / rivals_pair:.2f} times client-go's {rivals_pair:.1f} ms")
    print(f"hand-over: {statistics.median(handed):.1f} ms, the slowest {max(handed):.1f} ms")
    print("lines without tests: {}, with code: {}".format(*count_lines()))


if __name__ == "__main__":
    main()
