"""Runs the Ruby examples of fenced writes, credentials, adoption and leader watches."""

from pathlib import Path

import pytest
import redis
from private_server import ROOT
from programs import run

FOLDER = "bindings/ruby/examples"


def run_example(name: str, url: str, folder: Path) -> None:
    command = ["ruby", f"-I{ROOT}/bindings/ruby/lib", f"{ROOT}/{FOLDER}/{name}.rb"]
    assert "writing with fencing token" in run(
        command, folder, {"FENCELOCK_URL": url, "REDIS_URL": url}
    )


@pytest.mark.parametrize("name", ["leader", "passing"])
def test_example_gets_a_lease(name: str, redis_url: str, tmp_path: Path) -> None:
    run_example(name, redis_url, tmp_path)


def test_fenced_writes_add_up(redis_url: str, tmp_path: Path) -> None:
    for _ in range(2):
        run_example("fenced", redis_url, tmp_path)
    with redis.Redis.from_url(redis_url) as data:
        assert data.get("{invoice-17}:total") == b"10"
    assert (tmp_path / "invoice-17.txt").read_text() == "fee\nfee\n"


def test_credentials_log_in(redis_url: str, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("t0ken\n")
    with redis.Redis.from_url(redis_url) as admin:
        admin.acl_setuser(
            "app", True, passwords=["+t0ken"], categories=["+@all"], keys=["*"], channels=["*"]
        )
        admin.acl_setuser("default", enabled=False)
    run_example("credentials", redis_url, tmp_path)
