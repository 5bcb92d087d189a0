"""The part of GitHub's workflow syntax that release.yml uses. Anything else is an error."""

from __future__ import annotations

import fnmatch
import itertools
import re
from collections.abc import Iterator, Mapping
from typing import Any

Table = Mapping[str, Any]
"""A mapping of the workflow's YAML, such as a job or a step."""

_TOKEN = re.compile(r"'[^']*'|[\w.-]+|&&|\|\||==|\S")


class RehearsalError(Exception):
    """A job has failed, or the workflow uses something that the rehearsal does not know."""


class _Expression:
    """Evaluates an expression. Each method reads one level of precedence."""

    def __init__(self, text: str, context: Table) -> None:
        self._text, self._context = text, context
        self._tokens: list[str] = _TOKEN.findall(text)

    def value(self) -> object:
        value = self._either()
        if self._tokens:
            raise self._unknown()
        return value

    def _unknown(self) -> RehearsalError:
        return RehearsalError(f"the rehearsal can't evaluate `{self._text.strip()}`")

    def _take(self, token: str) -> bool:
        if self._tokens[:1] != [token]:
            return False
        del self._tokens[0]
        return True

    def _either(self) -> object:
        value = self._both()
        while self._take("||"):
            other = self._both()
            value = value or other
        return value

    def _both(self) -> object:
        value = self._comparison()
        while self._take("&&"):
            other = self._comparison()
            value = value and other
        return value

    def _comparison(self) -> object:
        value = self._operand()
        return value == self._operand() if self._take("==") else value

    def _operand(self) -> object:
        if self._take("!"):
            return not self._operand()
        if self._take("endsWith") and self._take("("):
            text, _, end, _ = self._either(), self._take(","), self._either(), self._take(")")
            return str(text).endswith(str(end))
        token = self._tokens.pop(0) if self._tokens else ""
        if token.startswith("'"):
            return token[1:-1]
        # GitHub reads an unknown name as empty, which would hide a typo.
        value: object = self._context
        for name in token.split("."):
            if not isinstance(value, Mapping) or name not in value:
                raise self._unknown()
            value = value[name]
        return value


def expand(value: object, context: Table) -> str:
    """Returns a value of the YAML as text, with each `${{ … }}` replaced."""

    def text(one: object) -> str:
        return str(one).lower() if isinstance(one, bool) else str(one)

    expression = re.compile(r"\$\{\{(.*?)\}\}")
    return expression.sub(lambda found: text(_Expression(found[1], context).value()), text(value))


def expand_all(table: Table | None, context: Table) -> dict[str, str]:
    """Expands the values of an `env` or a `with`."""
    return {name: expand(value, context) for name, value in (table or {}).items()}


def is_enabled(job_or_step: Table, context: Table) -> bool:
    """Evaluates the `if` of a job or a step."""
    condition = job_or_step.get("if", "'always'").removeprefix("${{").removesuffix("}}")
    return bool(_Expression(condition, context).value())


def combinations(job: Table) -> Iterator[dict[str, Any]]:
    """Yields the values of `matrix` for each run of a job."""
    axes = dict(job.get("strategy", {}).get("matrix", {}))
    if "include" in axes:
        raise RehearsalError("the rehearsal does not know `include` in a matrix")
    excluded = axes.pop("exclude", [])
    for values in itertools.product(*axes.values()):
        matrix = dict(zip(axes, values, strict=True))
        if not any(matrix | exclusion == matrix for exclusion in excluded):
            yield matrix


def needed_jobs(jobs: Table, name: str) -> set[str]:
    """Returns the jobs that have ended for sure when this one starts."""
    needs = jobs[name].get("needs", [])
    direct = [needs] if isinstance(needs, str) else needs
    return set(direct).union(*(needed_jobs(jobs, one) for one in direct))


def matches(pattern: str, name: str) -> bool:
    """Whether the `pattern` of download-artifact selects an artifact."""
    if pattern.startswith("!"):
        return not matches(pattern[1:], name)
    if braces := re.fullmatch(r"(.*?)\{(.*?)\}(.*)", pattern):
        return any(matches(braces[1] + one + braces[3], name) for one in braces[2].split(","))
    return fnmatch.fnmatchcase(name, pattern)
