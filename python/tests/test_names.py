"""Equal arguments give one lock name in every process, or are refused."""

import datetime
import enum
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import PurePosixPath
from types import MappingProxyType, SimpleNamespace
from typing import Any, NamedTuple

import pytest

import fencelock

pytestmark = pytest.mark.file


@dataclass(slots=True)
class Query:
    shown: object
    hidden: object = field(default=None, repr=False)


class Row(NamedTuple):
    value: object


class Color(enum.Enum):
    RED = 1


def name_of(client: fencelock.Client, value: object, template: str = "{value}") -> str:
    return client.locked(template)(lambda value: fencelock.current_lease().name)(value)


HOLDERS: dict[str, Any] = {
    "dict": dict,
    "nested": lambda items: [1, {"z": (items,), "y": 2}],
    "defaultdict": lambda items: defaultdict(int, items),
    "Counter": Counter,
    "proxy": MappingProxyType,
    "deque": lambda items: deque([items]),
    "dataclass": Query,
    "namedtuple": Row,
    "namespace": lambda items: SimpleNamespace(items=items),
    "attributes of a namespace": lambda items: SimpleNamespace(**items),
}


@pytest.mark.parametrize("template", ["{value}", "{value!r}", "{value!a}", "{value!s:>90}"])
@pytest.mark.parametrize("make", HOLDERS.values(), ids=list(HOLDERS))
def test_the_order_of_keys_does_not_count(
    client: fencelock.Client, make: Any, template: str
) -> None:
    one, other = make({"shop": 1, "yéar": 1}), make({"yéar": 1, "shop": 1})
    assert name_of(client, one, template) == name_of(client, other, template)
    assert name_of(client, one, template) != name_of(client, make({"shop": 2, "yéar": 1}), template)


def test_keys_of_several_types_are_sorted(client: fencelock.Client) -> None:
    assert name_of(client, {1: 0, "a": 0}) == name_of(client, {"a": 0, 1: 0})


def test_stable_names_are_those_of_format(client: fencelock.Client) -> None:
    cycle: list[object] = [{}]
    cycle.append(cycle)
    values = [
        *(17, 1.5, True, "a at 0x7f0011223344 {b, a}", b"a", Decimal("1.50"), Color.RED, int),
        *(uuid.UUID(int=1), datetime.date(2026, 1, 2), PurePosixPath("a/b"), (2, 1), [None]),
        *({2: "b", 10: "a"}, OrderedDict(b=1, a=2), Counter(a=1, b=2), cycle),
        *(Query(set()), Query({"a"}), Query({"a": 1}, hidden={"a", "b"})),
    ]
    assert [name_of(client, value) for value in values] == [f"{value}" for value in values]


UNSTABLE: dict[str, object] = {
    "set in a dataclass": Query({"a", "b"}),
    "set in a namespace": SimpleNamespace(tags=[frozenset("ab")]),
    "set in a deque": deque([{"a", "b"}]),
    "keys": {"a": 1, "b": 2}.keys(),
    "object in a list": [object()],
    "object in a dataclass": Query(object()),
    "function": name_of,
    "method": "a".upper,
    "generator": (letter for letter in "ab"),
    "map": map(str, "ab"),
}


@pytest.mark.parametrize("template", ["{value}", "{value!r}"])
@pytest.mark.parametrize("value", UNSTABLE.values(), ids=list(UNSTABLE))
def test_a_text_that_differs_between_processes_is_refused(
    client: fencelock.Client, value: object, template: str
) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=r"sorted|name its id"):
        name_of(client, value, template)
