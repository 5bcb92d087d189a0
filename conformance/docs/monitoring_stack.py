"""A private Prometheus and what it scrapes, on free ports of 127.0.0.1."""

import contextlib
import json
import re
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from private_server import ROOT
from programs import rust_program

SHIPPED = ROOT / "docs/monitoring"
GROUPS = ["--group=orders=order-*", "--group=carts=cart-*"]
# The shipped alert thresholds of a minute or more are shortened to this many seconds.
LIMIT = 15
# Values for the dashboard's variables, which Grafana would fill in.
VARIABLES = {"$exporter": ".*", "$service": ".*", "$group": ".*", "$__rate_interval": "15s"}


@dataclass(frozen=True)
class Stack:
    prometheus: str
    # The address at which the collector takes OTLP by HTTP.
    otlp: str
    exporter: subprocess.Popen[bytes]

    def ask(self, path: str, **arguments: object) -> Any:
        """Calls Prometheus' API."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"http://{self.prometheus}/api/v1/{path}?{urlencode(arguments)}"
        with direct.open(url, timeout=60) as answer:
            return json.load(answer)["data"]

    def query(self, expression: str) -> list[Any]:
        """The series that have a number now."""
        found = self.ask("query", query=filled(expression))["result"]
        return [series for series in found if series["value"][1] != "NaN"]


def filled(expression: str) -> str:
    for name, value in VARIABLES.items():
        expression = expression.replace(name, value)
    return expression


def dashboard() -> Any:
    return json.loads((SHIPPED / "dashboard.json").read_text())


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as held:
        taken = [held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in taken]


@contextlib.contextmanager
def running(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def quick_rules() -> str:
    """The shipped rules, with seconds for their minutes and hours."""
    rules = re.sub(r"for: \d+m", "for: 2s", (SHIPPED / "rules.yml").read_text())
    rules = re.sub(r"\+ 600$", f"+ {LIMIT}", rules, flags=re.M)
    return re.sub(r"> (60|(\d+ \* )?3600)$", f"> {LIMIT}", rules, flags=re.M)


def configure(folder: Path, otlp: str, targets: dict[str, str]) -> None:
    """Writes the shipped files with private addresses, and the others as JSON, which is YAML."""
    collector = (SHIPPED / "collector.yml").read_text()
    collector = collector.replace("0.0.0.0:4318", otlp)
    collector = collector.replace("0.0.0.0:8889", targets["collector"])
    assert collector.count("endpoint") == collector.count("127.0.0.1"), "an address is not private"
    collector += "  telemetry: { metrics: { level: none }, logs: { level: warn } }\n"
    prometheus = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
        "rule_files": ["rules.yml"],
        "scrape_configs": [
            {"job_name": job, "honor_labels": True, "static_configs": [{"targets": [address]}]}
            for job, address in targets.items()
        ],
    }
    (folder / "collector.yml").write_text(collector)
    (folder / "prometheus.yml").write_text(json.dumps(prometheus))
    (folder / "rules.yml").write_text(quick_rules())


@contextlib.contextmanager
def stack(folder: Path, url: str) -> Iterator[Stack]:
    """The exporter looks at `url`, and the node exporter reads the files in `folder`."""
    tool = [f"{ROOT}/scripts/setup/tool.sh", "collector"]
    otelcol = subprocess.check_output(tool, text=True).strip() + "/otelcol"
    program = rust_program("fencelock")
    prometheus, otlp, collector, node, exporter = free_addresses(5)
    configure(folder, otlp, {"fencelock": exporter, "collector": collector, "node": node})
    with (
        running(otelcol, f"--config={folder}/collector.yml"),
        running(
            *("prometheus-node-exporter", f"--web.listen-address={node}", "--log.level=warn"),
            *("--collector.disable-defaults", "--collector.textfile"),
            f"--collector.textfile.directory={folder}",
        ),
        running(
            *("prometheus", f"--web.listen-address={prometheus}", "--log.level=warn"),
            *(f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data"),
        ),
        running(
            program, "exporter", "--url", url, "--listen", exporter, "--top-after=3s", *GROUPS
        ) as process,
    ):
        yield Stack(prometheus, otlp, process)
