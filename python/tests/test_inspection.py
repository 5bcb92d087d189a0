"""`Inspection`, as `Client.inspect` returns it and as a program's tests construct it."""

import dataclasses
import pickle
from typing import Any

import pytest

import fencelock
from fencelock import Holder, Inspection

HOLDER = Holder("1", False, 7, 10.0, 9.5, "billing")


def test_inspection_has_the_attribute_holder(client: fencelock.Client, name: str) -> None:
    assert client.inspect(name).holder is None
    with client.lock(name, label="billing") as lease:
        holder = client.inspect(name).holder
        assert holder is not None
        assert (holder.label, holder.fence) == ("billing", lease.fence)
        assert holder.slot == 0


@pytest.mark.parametrize("seen", [("a", HOLDER, 0), ("a", (HOLDER,), 0)], ids=["one", "all"])
def test_inspection_takes_one_holder_or_all(seen: tuple[Any, ...]) -> None:
    made = Inspection(*seen)
    assert (made.holder, made.holders) == (HOLDER, (HOLDER,))
    assert made == Inspection(name="a", holder=HOLDER, waiters=0)
    assert dataclasses.replace(made, holders=()) == Inspection("a", None, 0)
    assert dataclasses.asdict(made)["holder"] == dataclasses.asdict(HOLDER)
    assert pickle.loads(pickle.dumps(made)).holder == HOLDER


@pytest.mark.parametrize("value", [HOLDER, Inspection("a", HOLDER)], ids=["holder", "inspection"])
def test_a_pickle_names_the_public_module(value: object) -> None:
    assert f"fencelock.client\n{type(value).__name__}\n".encode() in pickle.dumps(value, 2)
