"""`doctor` compares the TTL with the time that real Sentinels and a real cluster need."""

import json
import re
import subprocess

import pytest
from metrics import server
from shell import HANG_LIMIT, fencelock

pytestmark = pytest.mark.ci


def send(port: str, command: str) -> str:
    words = ["redis-cli", "-e", "-p", port, *command.split()]
    return subprocess.check_output(words, text=True, timeout=HANG_LIMIT)


def ports(text: str) -> list[str]:
    return re.findall(r"127\.0\.0\.1:(\d+)", text)


def finding(url: str, *options: str) -> str:
    """Returns the finding that compares a fail-over with the TTL, which is never an error."""
    done = fencelock("doctor", "--json", "--url", url, *options)
    assert done.returncode == 0, done.stdout + done.stderr
    findings = [json.loads(line) for line in done.stdout.splitlines()]
    (found,) = [found for found in findings if "a lease with a TTL" in found["what"]]
    return "{level}: {what}; {remedy}".format(**found)


def test_the_doctor_reads_the_setting_of_the_sentinels() -> None:
    with server("sentinel") as url:
        for port in ports(url):
            send(port, "SENTINEL SET locks down-after-milliseconds 30500")
        found = finding(url)
        assert found.startswith("warning: down-after-milliseconds is 30.5 s,")
        assert "TTL of 10 s ends" in found and "to 4000 or less" in found
        assert "use a TTL of 48.75 s" in found
        assert finding(url, "--ttl", "48.75s").startswith("ok:")
        # Sentinels with different settings still agree on the primary.
        first, *others = ports(url)
        for port in others:
            send(port, "SENTINEL SET locks down-after-milliseconds 40000")
        assert "is 40 s," in finding(url)
        _, primary = send(first, "SENTINEL GET-MASTER-ADDR-BY-NAME locks").split()
        send(primary, "ACL SETUSER app on >secret ~* &* +@all -info -config")
        assert "is 40 s," in finding(url.replace("://", "://app:secret@"))


def test_the_doctor_reads_the_timeout_of_a_cluster_or_says_that_it_cannot() -> None:
    with server("cluster") as url:
        nodes = ports(send(ports(url)[0], "CLUSTER NODES"))
        for port in nodes:
            send(port, "CONFIG SET cluster-node-timeout 15250")
            send(port, "ACL SETUSER app on >secret ~* &* +@all -config")
            send(port, "ACL SETUSER least on >secret ~* &* +@all -config -info")
        assert finding(url).startswith("warning: cluster-node-timeout is 15.25 s,")
        assert finding(url, "--ttl", "1m").startswith("ok:")
        for user in ("app", "least"):
            found = finding(url.replace("://", f"://{user}:secret@"))
            assert found.startswith("warning: cluster-node-timeout can't be read")
