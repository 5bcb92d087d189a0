"""Checks what docs/stores/zookeeper.md says about kazoo, Curator, TTLs and permissions."""

import itertools
import re
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import fencelock
import pytest
from kazoo.client import KazooClient  # type: ignore[import-untyped]
from kazoo.security import OPEN_ACL_UNSAFE, make_digest_acl  # type: ignore[import-untyped]
from pages import marked
from private_server import TARGET
from programs import HANG_LIMIT, JAVA, PYTHON, run, rust_program, server

EXAMPLES = marked("zookeeper/")
CLAIMED = {"zookeeper/from_kazoo.py", "zookeeper/FromCurator.java"}
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def host() -> Iterator[str]:
    with pytest.MonkeyPatch.context() as patch:
        # By default, a server deletes unused containers only once a minute.
        patch.setenv("JAVA_TOOL_OPTIONS", "-Dznode.container.checkIntervalMs=100")
        with server("zookeeper") as url:
            patch.undo()
            yield urlsplit(url).netloc


@pytest.fixture(scope="module")
def operator(host: str) -> Iterator[KazooClient]:
    client = KazooClient(host, timeout=HANG_LIMIT, auth_data=[("digest", "operator:secret")])
    client.start(HANG_LIMIT)
    yield client
    client.stop()
    client.close()


@pytest.fixture
def path(operator: KazooClient) -> str:
    created: str = operator.create(f"/app-{next(NUMBERS)}")
    return created


def connect(place: str, user: str = "") -> fencelock.Client:
    login = f"{user}:secret@" if user else ""
    return fencelock.connect(f"zookeeper://{login}{place}", connect_timeout=HANG_LIMIT)


def acl_of(**permissions: str) -> list[Any]:
    """An ACL for the operator and these users, with permissions in zkCli's letters."""
    words = ["create", "delete", "read", "write", "admin"]
    return [
        make_digest_acl(user, "secret", **{word: word[0] in letters for word in words})
        for user, letters in {"operator": "cdrwa", **permissions}.items()
    ]


@pytest.mark.parametrize("name", sorted(EXAMPLES))
def test_example_shares_a_lock(name: str, host: str, path: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(EXAMPLES[name].replace("zk1:2181", host).replace("/app", path))
    libraries = f"{TARGET}/jvm/lib/*:{TARGET}/curator/lib/*"
    runner = PYTHON if name.endswith(".py") else [*JAVA, "-cp", libraries]
    output = run([*runner, name], tmp_path)
    assert "the old lock is free: false" in output.lower()
    if name.endswith(".py"):
        assert re.search(r"\['worker-2\\nfencelock ttl_ms=10000 fence_offset=\d+'\]", output)


def test_kazoos_lock_and_election_outlast_the_deletion_of_unused_nodes(
    host: str, path: str, operator: KazooClient
) -> None:
    lock = operator.Lock(f"{path}/report")
    election = operator.Election(f"{path}/leader")
    with connect(f"{host}{path}?layout=kazoo") as client, client.lock("report"):
        assert not lock.acquire(blocking=False)
        leader = client.lock("leader").try_acquire()
        assert leader
        assert len(election.contenders()) == 1
        leader.release()
    # Two deletions in a row show that the server has completed a check of all nodes.
    with connect(f"{host}{path}") as client:
        for _ in range(2):
            lease = client.lock("other").acquire()
            deleted = threading.Event()
            assert operator.exists(f"{path}/other", lambda _, deleted=deleted: deleted.set())
            lease.release()
            assert deleted.wait(HANG_LIMIT)
    with lock:
        election.run(lambda: None)


def test_a_discarded_lease_without_renewal_lasts_for_its_ttl(host: str, path: str) -> None:
    with connect(f"{host}{path}") as holder, connect(f"{host}{path}") as waiter:
        began = time.monotonic()
        holder.lock("report", ttl=4, renew=False).acquire()
        waiter.lock("report").acquire(timeout=HANG_LIMIT).release()
        assert time.monotonic() - began >= 4


@pytest.mark.parametrize("layout", ["curator", "kazoo"])
def test_every_node_inherits_the_paths_acl(
    layout: str, host: str, path: str, operator: KazooClient
) -> None:
    acl = acl_of(shop="cdrwa", billing="cdrwa", monitor="r")
    operator.set_acls(path, acl)
    place = f"{host}{path}?acl=inherit&layout={layout}"
    with (
        connect(place, "shop") as shop,
        connect(place, "billing") as billing,
        shop.lock("invoice"),
        shop.lock("gpu", slots=2),
        billing.lock("gpu", slots=2),
    ):
        assert billing.lock("invoice").try_acquire() is None
        nodes = [f"{path}/{name}" for name in operator.get_children(path)]
        nodes += [f"{node}/{name}" for node in nodes for name in operator.get_children(node)]
        assert [operator.get_acls(node)[0] for node in nodes] == [acl] * 8
        url = f"zookeeper://monitor:secret@{place}"
        assert "invoice" in run([rust_program("fencelock"), "ls"], env={"FENCELOCK_URL": url})
        for user in ["", "stranger", "monitor"]:
            with pytest.raises(fencelock.DeniedError):
                connect(place, user)


def test_new_nodes_follow_a_change_of_the_paths_acl(
    host: str, path: str, operator: KazooClient
) -> None:
    operator.set_acls(path, acl_of(shop="cdrwa", billing="cdrwa"))
    with connect(f"{host}{path}?acl=inherit", "shop") as shop:
        operator.create(f"{path}/old", acl=operator.get_acls(path)[0])
        for name, timeout in [("waited", None), ("tried", 0), ("old", None)]:
            acl = acl_of(shop="cdrwa", **{name: "r"})
            operator.set_acls(path, acl)
            with shop.lock(name).acquire(timeout=timeout):
                node = f"{path}/{name}"
                [claim] = operator.get_children(node)
                assert operator.get_acls(f"{node}/{claim}")[0] == acl
                assert (operator.get_acls(node)[0] == acl) == (name != "old")


@pytest.mark.parametrize(("letters", "cause"), [("cdrw", "admin"), ("crwa", "release")])
def test_an_acl_that_cannot_be_inherited_is_refused_before_any_write(
    letters: str, cause: str, host: str, path: str, operator: KazooClient
) -> None:
    operator.set_acls(path, acl_of(shop=letters))
    with pytest.raises(fencelock.DeniedError, match=f"{cause}.*cdrwa"):
        connect(f"{host}{path}?acl=inherit", "shop")
    assert operator.get_children(path) == []


@pytest.mark.parametrize("acl", [OPEN_ACL_UNSAFE, acl_of(shop="cdrwa", billing="cdrwa")])
def test_inheriting_opens_no_path_that_another_user_has_reserved(
    acl: list[Any], host: str, path: str, operator: KazooClient
) -> None:
    operator.set_acls(path, acl)
    connect(f"{host}{path}", "shop").close()
    with pytest.raises(fencelock.DeniedError):
        connect(f"{host}{path}?acl=inherit", "billing")
