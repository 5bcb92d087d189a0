#!/usr/bin/env python3
"""Measures the cost of notifying a waiter in a cluster, by PUBLISH (a broadcast) and SPUBLISH.

    bench/cluster_messages.py --nodes 3,6 --server redis-server

Prints the CPU time of the publishing node and of each other node, and whether the scripts' mode S
hands a lock over there (docs/internals/design.md).
"""

from __future__ import annotations

import argparse
import os
import socket
import time
from contextlib import ExitStack

from harness.connection import Connection, encode_command
from harness.figures import row, table_header
from harness.script_cases import Scripts, acquire, client, release, token
from harness.server import Server

SLOTS = 16384
MESSAGE = f"G {token(0)} 1764158886000000 10000 bench:invoice:00000000"
JOIN_LIMIT_S = 30.0


def start(program: str, core: int) -> Server:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        bus = str(probe.getsockname()[1])
    # A long node timeout prevents fail-overs on a busy machine.
    options = ["--cluster-enabled", "yes", "--cluster-node-timeout", "60000"]
    return Server(program, core, [*options, "--cluster-port", bus])


def form_cluster(nodes: list[Server], wires: list[Connection]) -> None:
    first = wires[0]
    for number, (node, wire) in enumerate(zip(nodes, wires, strict=True)):
        low, high = (SLOTS * part // len(nodes) for part in (number, number + 1))
        wire.request("CLUSTER", "ADDSLOTSRANGE", str(low), str(high - 1))
        bus = wire.request("CONFIG", "GET", "cluster-port")[1]
        first.request("CLUSTER", "MEET", "127.0.0.1", str(node.port), bus)
    deadline = time.monotonic() + JOIN_LIMIT_S
    while not all(
        "cluster_state:ok" in (info := wire.request("CLUSTER", "INFO"))
        and f"cluster_known_nodes:{len(nodes)}\r" in info
        for wire in wires
    ):
        if time.monotonic() > deadline:
            raise RuntimeError(f"no cluster after {JOIN_LIMIT_S:.0f} s: {info}")
        time.sleep(0.1)


def find_owner(wires: list[Connection], key: str) -> int:
    slot = wires[0].request("CLUSTER", "KEYSLOT", key)
    return next(n for n in range(len(wires)) if slot < SLOTS * (n + 1) // len(wires))


def cost(
    nodes: list[Server], wires: list[Connection], words: list[str], at: int, count: int
) -> str:
    """Returns a cell with the µs per message on the publishing node, and on each other node."""

    def busy(send: bytes, replies: int) -> list[float]:
        start = [node.cpu_seconds() for node in nodes]
        began = time.monotonic()
        wires[at].socket.sendall(send)
        for _ in range(replies):
            wires[at].reply()
        # Each run lasts a second, so that the nodes' background traffic can be subtracted.
        time.sleep(max(0.0, began + 1.0 - time.monotonic()))
        return [node.cpu_seconds() - was for node, was in zip(nodes, start, strict=True)]

    quiet = busy(b"", 0)
    used = busy(encode_command(words) * count, count)
    each = [(spent - rest) * 1e6 / count for spent, rest in zip(used, quiet, strict=True)]
    others = [us for number, us in enumerate(each) if number != at]
    return f"{each[at]:.1f} / {sum(others) / len(others):.1f}"


def is_handed_over(wires: list[Connection], port: int, at: int, name: str) -> bool:
    """Whether a waiter in mode S is granted the lock, by a message."""
    scripts, listener = Scripts(wires[at]), Connection(port)
    try:
        # The hash tag in the client's id puts its channel in the lock's slot.
        tagged = f"{client(1)}{{{name}}}"
        listener.request("SSUBSCRIBE", f"fl:c:{tagged}")
        wires[at].request(*scripts.command(acquire(name, 0, 0)))
        script, lock, arguments = acquire(name, 1, 1, wait=True, mode="S")
        arguments = tuple(text.replace(client(1), tagged) for text in arguments)
        wires[at].request(*scripts.command((script, lock, arguments)))
        handed = wires[at].request(*scripts.command(release(name, 0))) == 2
        return handed and token(1) in listener.reply()[2]
    finally:
        listener.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    add = parser.add_argument
    add("--nodes", type=lambda text: [int(part) for part in text.split(",")], default=[3, 6])
    add("--messages", type=int, default=5000)
    add("--server", default="redis-server", help="a Redis 7.0, a Valkey 8 or later")
    add("--core", type=int, default=max(os.sched_getaffinity(0)), help="the nodes' core")
    args = parser.parse_args()
    name = "bench:invoice:00000000"
    lines = table_header(
        "nodes", "PUBLISH, µs there / at each other node", "SPUBLISH", "mode S hands on"
    )
    for count in args.nodes:
        with ExitStack() as stack:
            nodes, wires = [], []
            for _ in range(count):
                nodes.append(start(args.server, args.core))
                stack.callback(nodes[-1].stop)
                wires.append(Connection(nodes[-1].port))
                stack.callback(wires[-1].close)
            form_cluster(nodes, wires)
            at = find_owner(wires, name)
            version = f"{nodes[0].kind} {nodes[0].version}"
            words = [f"fl:c:{client(0)}", MESSAGE]
            published = cost(nodes, wires, ["PUBLISH", *words], at, args.messages)
            words[0] += f":{{{name}}}"
            sharded = cost(nodes, wires, ["SPUBLISH", *words], at, args.messages)
            handed = "yes" if is_handed_over(wires, nodes[at].port, at, name) else "no"
            lines.append(row(f"{count}, {version}", published, sharded, handed))
    print("\n".join(lines))


if __name__ == "__main__":
    main()
