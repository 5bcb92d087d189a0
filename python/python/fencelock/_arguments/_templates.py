"""Matches the fields of a name such as `"invoice-{number}"` with a function's parameters.

Braces also mark a hash tag of Redis Cluster, as in `"{billing}:cleanup"`.
"""

import functools
import inspect
import re
from collections.abc import Callable, Collection
from contextlib import suppress
from string import Formatter
from typing import Any, Final
lazy from difflib import get_close_matches

from fencelock._arguments._names import StrictNameFormatter
from fencelock._arguments._signatures import read_signature
from fencelock.errors import InvalidArgumentError

type LockName = str | Callable[..., str]
"""A template such as `"invoice-{id}"`, or a function that takes the call's arguments."""

_LITERAL_ADVICE: Final = "If the braces are a hash tag, give a function that returns the name"


def name_function(name: LockName, function: Callable[..., object]) -> Callable[..., str]:
    """Returns a function that takes the arguments of `function`, and returns the lock's name."""
    if callable(name):
        return name
    if not isinstance(name, str):
        raise InvalidArgumentError(
            'give a name such as "invoice-{id}", or a function; for several locks, use lock_all'
        )
    if isinstance(function, functools.partial):
        # Django's `method_decorator` passes a bound method whose `__wrapped__` still has `self`.
        function = functools.partial(function.func, *function.args, **function.keywords)
    signature = read_signature(function)
    parameters = signature.parameters
    takes_keywords = any(one.kind is one.VAR_KEYWORD for one in parameters.values())
    try:
        fields = _fields_of(name)
    except ValueError as error:
        raise InvalidArgumentError(f"lock {name!r}: {error}; write a brace as two") from None
    for field in fields:
        first = _parameter_of(field)
        if first not in parameters and not (takes_keywords and first.isidentifier()):
            raise InvalidArgumentError(
                f"lock {name!r}: {{{field}}} is no parameter of the function; write one of "
                f"{list(parameters)}, or a brace as two"
            )
    return lambda *args, **kwargs: _fill(name, _values_of(signature, args, kwargs))


def job_name_function(name: LockName, signature: inspect.Signature) -> Callable[..., str]:
    """Like `name_function`, but braces that name no argument stay in the name, as a hash tag.

    Raises:
        InvalidArgumentError: The text in such braces looks like a mistyped parameter. The returned
            function also raises it if no argument goes into the name, and two calls have different
            arguments.
    """
    if callable(name):
        return name
    named, parameters = _named_parameters(name), signature.parameters.values()
    unused = [one.name for one in parameters if one.name not in named]
    # With `**kwargs`, any field may name a keyword, so `fill` looks for typos at each call.
    takes_keywords = any(one.kind is one.VAR_KEYWORD for one in parameters)
    if not takes_keywords:
        _refuse_typos(name, named - signature.parameters.keys(), unused)
    first_call: list[dict[str, Any]] = []

    def fill(*args: object, **kwargs: object) -> str:
        values = _values_of(signature, args, kwargs)
        if takes_keywords and (tags := named - values.keys()):
            _refuse_typos(name, tags, [one for one in (*unused, *kwargs) if one not in named])
        if not named.isdisjoint(values):
            return _fill(_escape_tags(name, values), values)
        if named:
            values.pop("self", None)
            first_call[:] = first_call or [values]
            _check_same_arguments(name, first_call[0], values)
        return name

    return fill


def refuse_template(name: str, function: Callable[..., object], advice: str) -> None:
    """Refuses a name that is used literally, and has a parameter of `function` in braces.

    Raises:
        InvalidArgumentError: The name is refused.
    """
    if not (named := _named_parameters(name)):
        return
    function = function.func if isinstance(function, functools.partial) else function
    try:
        named &= read_signature(function).parameters.keys()
    except ValueError:  # Python can't read this signature.
        return
    if named:
        raise InvalidArgumentError(
            f"lock {name!r}: {{{min(named)}}} is not filled in, so all calls of "
            f"{_function_name(function)} would share this one name; {advice}",
            lock=name,
        )


def _refuse_typos(name: str, tags: Collection[str], parameters: list[str]) -> None:
    for tag in sorted(tags):
        # `{}` and `{0}` count as mistakes whenever a parameter is left that they could mean.
        is_positional = not tag or tag.isdecimal()
        candidates = [one for one in parameters if one not in ("args", "kwargs")]
        if meant := parameters if is_positional else get_close_matches(tag, candidates):
            raise InvalidArgumentError(
                f"job {name!r}: {{{tag}}} is no parameter of the function, so calls with different "
                f"arguments would count as one job; write {{{meant[0]}}}. {_LITERAL_ADVICE}",
                lock=name,
            )


def _check_same_arguments(name: str, first: dict[str, Any], values: dict[str, Any]) -> None:
    """Refuses a job's call that would be skipped because a call with other arguments has run."""
    is_different = False
    with suppress(Exception):  # Some values can't be compared, such as NumPy's arrays.
        is_different = values != first
    if is_different:
        raise InvalidArgumentError(
            f"job {name!r}: calls with different arguments count as one job, as the braces have "
            f"none of the parameters {list(values)}; name one. {_LITERAL_ADVICE}",
            lock=name,
        )


def _function_name(function: Callable[..., object]) -> str:
    """Names a function for a message. Its `repr` could show the arguments of a partial."""
    name = getattr(function, "__qualname__", type(function).__qualname__)
    return f"{getattr(function, '__module__', None)}.{name}"


def _escape_tags(template: str, parameters: Collection[str]) -> str:
    """Doubles the braces of each field that names none of the parameters."""

    def escape(match: re.Match[str]) -> str:
        is_tag = match[1] is not None and _parameter_of(match[1]) not in parameters
        return f"{{{match[0]}}}" if is_tag else match[0]

    return re.sub(r"\{\{|\{([^{}]*)\}", escape, template)


def _fields_of(template: str) -> list[str]:
    return [field for _, field, _, _ in Formatter().parse(template) if field is not None]


def _parameter_of(field: str) -> str:
    """Returns `order` for the field `order.id`."""
    return re.split(r"[.\[!:]", field)[0]


def _named_parameters(name: str) -> set[str]:
    """Returns the parameters that a name would refer to; none if it is no valid template."""
    try:
        return set(map(_parameter_of, _fields_of(name)))
    except ValueError:
        return set()


def _values_of(
    signature: inspect.Signature, args: tuple[object, ...], kwargs: dict[str, object]
) -> dict[str, Any]:
    bound = signature.bind(*args, **kwargs)
    bound.apply_defaults()
    return kwargs | bound.arguments


def _fill(template: str, values: dict[str, Any]) -> str:
    try:
        return StrictNameFormatter().vformat(template, (), values)
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        message = f"lock {template!r}: the arguments give no name: {error}"
        raise InvalidArgumentError(message) from error
