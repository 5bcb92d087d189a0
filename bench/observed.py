"""Measures what metrics and traces add to an uncontended pair in Python.

bench/observed.py [ROUNDS]. The setups take turns, and the table has the medians. Figures cover the
whole process, including the threads that record and export.

Callgrind counts the instructions. It runs so slowly that every value is recorded, while at full
speed a histogram passes on at most 2,000 values a second. So "time" is that of a busy program, and
"processor, paced" that of a program with 1,000 pairs a second.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
import fencelock
from private_server import cargo_build, private_server

SETUPS = {
    "nobody": "no subscriber",
    "subscriber": "a bare subscriber",
    "metrics": "OpenTelemetry's metrics",
    "traces": "metrics and traces",
}
BUSY_PAIRS, PACED_PAIRS, COUNTED_PAIRS = 50_000, 2_000, 1_000
PACE_S = 0.001


def with_opentelemetry(*, spans: bool) -> Callable[[], object]:
    """Sets OpenTelemetry up, without an exporter's encoding. Returns a function that flushes."""
    from opentelemetry.sdk.metrics import MeterProvider
    from opentelemetry.sdk.metrics.export import InMemoryMetricReader
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExporter, SpanExportResult
    from opentelemetry.trace import NoOpTracerProvider

    class Discarding(SpanExporter):
        def export(self, spans: object) -> SpanExportResult:
            return SpanExportResult.SUCCESS

    reader, tracers = InMemoryMetricReader(), TracerProvider()
    tracers.add_span_processor(BatchSpanProcessor(Discarding()))
    fencelock.otel.instrument(MeterProvider([reader]), tracers if spans else NoOpTracerProvider())
    return lambda: (reader.collect(), tracers.force_flush())


def listen(setup: str) -> Callable[[], object]:
    """Starts one of the SETUPS, and returns a function that flushes it."""
    if setup == "nobody":
        return lambda: None
    if setup == "subscriber":
        fencelock.measurements.subscribe(lambda _: None)
        return fencelock.measurements.flush
    return with_opentelemetry(spans=setup == "traces")


def work(setup: str, url: str, pairs: int, pace: float) -> None:
    """Runs pairs, and prints the wall time and the CPU time per pair in µs."""
    finish = listen(setup)
    lock = fencelock.connect(url, response_timeout=60).lock("observed", ttl=600, group="bench")
    for count in (100, pairs):
        begun, used = time.perf_counter(), time.process_time()
        for _ in range(count):
            with lock:
                pass
            if pace:
                time.sleep(pace)
        finish()
    print((time.perf_counter() - begun) / pairs * 1e6, (time.process_time() - used) / pairs * 1e6)


def run(setup: str, url: str, pairs: int, pace: float = 0, *tool: str) -> list[float]:
    command = [*tool, sys.executable, __file__, "work", setup, url, str(pairs), str(pace)]
    # A fixed hash seed makes the instruction count of Python's startup repeatable.
    output = subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": "0"})
    return [float(word) for word in output.split()]


def instructions(setup: str, url: str) -> int:
    def counted(pairs: int) -> int:
        with tempfile.NamedTemporaryFile("r") as file:
            tool = "valgrind", "--quiet", "--tool=callgrind", f"--callgrind-out-file={file.name}"
            run(setup, url, pairs, 0, *tool)
            return next(int(line.split()[1]) for line in file if line.startswith("summary:"))

    # Subtracting a shorter run cancels the cost of startup and exit.
    return (counted(100 + COUNTED_PAIRS) - counted(100)) // COUNTED_PAIRS


def main(rounds: int) -> None:
    cargo_build("--workspace", "--bin", "fencelock-testserver")
    figures: dict[str, list[list[float]]] = {setup: [] for setup in SETUPS}
    with private_server("debug") as url:
        for _ in range(rounds):
            for setup, found in figures.items():
                found.append(
                    [*run(setup, url, BUSY_PAIRS), run(setup, url, PACED_PAIRS, PACE_S)[1]]
                )
        print("| a pair | instructions | time, µs | processor, µs | processor, paced, µs |")
        print("| --- | ---: | ---: | ---: | ---: |")
        for setup, found in figures.items():
            medians = (f"{statistics.median(one):.1f}" for one in zip(*found, strict=True))
            print(f"| {SETUPS[setup]} | {instructions(setup, url):,} | {' | '.join(medians)} |")


if __name__ == "__main__":
    if sys.argv[1:2] == ["work"]:
        work(sys.argv[2], sys.argv[3], int(sys.argv[4]), float(sys.argv[5]))
    else:
        main(int(sys.argv[1]) if len(sys.argv) > 1 else 5)
