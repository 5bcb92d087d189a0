"""Compares an uncontended pair in Rust over TCP, a Unix socket and TLS.

Run bench/via.py after `cargo build --release -p fencelock-bench`.
"""

from __future__ import annotations

import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from socket import create_server

import trustme
from harness import pinned
from harness.adapter_process import AdapterProcess

PROGRAM = Path(__file__).parent.parent / "target" / "release" / "fencelock-bench"
ANY_PORT = ("127.0.0.1", 0)
CORE = 0
ROUNDS = 60
PAIRS = 200


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="fencelock-bench-") as name:
        folder = Path(name)
        authority = trustme.CA()
        shown = authority.issue_cert("127.0.0.1")
        authority.cert_pem.write_to_path(folder / "ca.pem")
        shown.cert_chain_pems[0].write_to_path(folder / "server.pem")
        shown.private_key_pem.write_to_path(folder / "server.key")
        with create_server(ANY_PORT) as first, create_server(ANY_PORT) as second:
            plain, tls = first.getsockname()[1], second.getsockname()[1]
        command = f"redis-server --bind 127.0.0.1 --port {plain} --unixsocket {folder}/socket"
        command += f" --tls-port {tls} --tls-cert-file {folder}/server.pem --tls-auth-clients no"
        command += f" --tls-key-file {folder}/server.key --tls-ca-cert-file {folder}/ca.pem"
        words = [*command.split(), "--save", "", "--dir", name]
        server = pinned.start(words, CORE, subprocess.DEVNULL, pipes=False)
        try:
            while not (folder / "socket").exists():
                time.sleep(0.02)
            compare(
                {
                    "tcp": f"redis://127.0.0.1:{plain}",
                    "unix": f"redis+unix://{folder}/socket",
                    "tls": f"rediss://127.0.0.1:{tls}?tls_ca={folder}/ca.pem",
                }
            )
        finally:
            server.terminate()
            server.wait()


def compare(urls: dict[str, str]) -> None:
    children = {
        via: AdapterProcess([str(PROGRAM), "--mode", "blocking", url], CORE)
        for via, url in urls.items()
    }
    medians: dict[str, list[float]] = {via: [] for via in urls}
    for _ in range(ROUNDS):
        for via, child in children.items():
            child.request("pair warm 20")
            nanos = [int(word) for word in child.request(f"pair x {PAIRS}")]
            medians[via].append(statistics.median(nanos) / 1000)
    for via, child in children.items():
        child.stop()
        ratio = statistics.median(
            own / tcp for own, tcp in zip(medians[via], medians["tcp"], strict=True)
        )
        print(f"{via:5} p50 {statistics.median(medians[via]):6.1f} µs, {ratio:.2f} x TCP")


if __name__ == "__main__":
    main()
