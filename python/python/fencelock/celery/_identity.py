"""Tells a task's runs apart: by their arguments, and by the label of their lease."""

import hashlib
import pickle
import re
import uuid
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from kombu.utils import json

_INTEGER: Final = re.compile(r"0|-?[1-9][0-9]{0,39}")
"""Matches an integer as `str` writes it. `"007"` does not match, and so differs from 7."""

_LABEL: Final = re.compile(r"(.*) call=([0-9a-f]{16}) retries=([0-9]+)", re.DOTALL)

_MAX_ID_BYTES: Final = 80
"""How much of a task's id fits into a label, which has at most 128 bytes."""


def _with_plain_ids(value: object) -> object:
    """Normalises ids at any depth, so that `7` equals `"7"`, and a UUID equals its text."""
    if isinstance(value, uuid.UUID):
        return str(value)
    if isinstance(value, str):
        return int(value) if _INTEGER.fullmatch(value) else value
    if isinstance(value, (list, tuple)):
        return [_with_plain_ids(item) for item in value]
    if isinstance(value, dict):
        return {key: _with_plain_ids(item) for key, item in value.items()}
    return value


def arguments_text(arguments: Mapping[str, object]) -> str:
    """Returns a text that is the same for equal arguments, in every process.

    Raises:
        TypeError: An argument can't be written as JSON.
        ValueError: An argument contains itself.
    """
    try:
        plain = _with_plain_ids(dict(arguments))
    except RecursionError:
        raise ValueError("an argument contains itself") from None
    return str(json.dumps(plain, sort_keys=True))  # type: ignore[no-untyped-call]


class Run(NamedTuple):
    """One run of a task, as its lease's label describes it to the runs that it blocks."""

    task_id: str
    call: str
    """A hash of the task's name and all its arguments; empty for a holder that is no task."""
    retries: int

    @classmethod
    def of_task(cls, name: str, request: Any, arguments: Mapping[str, object]) -> Run:  # noqa: ANN401
        """Describes the run of the task with this name, for Celery's request."""
        try:
            data = arguments_text(arguments).encode()
        except TypeError, ValueError:
            data = _bytes_without_json(request, arguments)
        call = hashlib.sha256(f"{name}\n".encode() + data).hexdigest()[:16]
        task_id = str(request.id or "").encode()[:_MAX_ID_BYTES].decode(errors="ignore")
        return cls(task_id, call, request.retries or 0)

    @classmethod
    def of_label(cls, label: str) -> Run:
        """Parses a holder's label. A label in another format is taken as a task id."""
        match = _LABEL.fullmatch(label)
        return cls(match[1], match[2], int(match[3])) if match else cls(label, "", 0)

    @property
    def label(self) -> str:
        return f"{self.task_id} call={self.call} retries={self.retries}"

    def is_copy_of(self, holder: Run) -> bool:
        """Whether the holder runs the same message, so that its success would do this run's work.

        A holder with fewer retries does not count: it has failed, and has queued this run.
        """
        is_same_message = (holder.task_id, holder.call) == (self.task_id, self.call)
        return bool(self.call) and is_same_message and holder.retries >= self.retries


def _bytes_without_json(request: Any, arguments: Mapping[str, object]) -> bytes:  # noqa: ANN401
    """Identifies arguments that JSON can't encode.

    Different arguments never give the same bytes, but equal ones may give different bytes.
    """
    # A caller's own objects are not pickled, as that would run the query of a `QuerySet`.
    if not (request.called_directly or request.is_eager):
        try:
            return pickle.dumps(dict(arguments))
        except pickle.PicklingError, AttributeError, TypeError:
            pass
    return uuid.uuid4().bytes
