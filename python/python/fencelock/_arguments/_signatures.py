"""Reads the parameters of a program's function without evaluating its annotations.

`inspect.signature` runs the annotations in each of its formats. They may name a class that is not
defined yet, or that is imported only for type checkers.
"""

import functools
import inspect
from annotationlib import Format
from collections.abc import Callable
from types import FunctionType, MethodType
from typing import Any, Self


def read_signature(function: Callable[..., object]) -> inspect.Signature:
    """Returns a signature with the names, kinds and defaults of a function's parameters.

    Raises:
        ValueError: Python can't read this signature, as for some built-in functions.
    """
    return inspect.signature(_without_annotations(function))


def _without_annotations(function: Any) -> Any:  # noqa: ANN401
    """Returns a callable with the same parameters. A class or a built-in one is left as it is."""
    function = inspect.unwrap(
        function, stop=lambda one: isinstance(one, MethodType) or hasattr(one, "__signature__")
    )
    if isinstance(function, MethodType):
        return MethodType(_without_annotations(function.__func__), function.__self__)
    declared = getattr(function, "__signature__", None)
    if isinstance(function, FunctionType):
        bare = FunctionType(
            function.__code__, {}, argdefs=function.__defaults__, closure=function.__closure__
        )
        bare.__kwdefaults__ = function.__kwdefaults__
        vars(bare).update(vars(function), __signature__=getattr(declared, "bare", declared))
        return bare
    if declared is not None:
        return function
    if isinstance(function, functools.partial):
        inner = _without_annotations(function.func)
        return functools.partial(inner, *function.args, **function.keywords)
    call = inspect.getattr_static(type(function), "__call__", None)
    if isinstance(call, FunctionType):
        return MethodType(_without_annotations(call), function)
    return function


def _without_parameter(signature: inspect.Signature, name: str) -> inspect.Signature:
    return signature.replace(
        parameters=[one for one in signature.parameters.values() if one.name != name]
    )


class ShownSignature(inspect.Signature):
    """The `__signature__` of a wrapper that supplies one argument of its function.

    Frameworks may need the annotations, so these are read when the signature is first used.

    Attributes:
        bare: The same parameters, as `read_signature` returns them.
    """

    bare: inspect.Signature
    _source: tuple[Callable[..., object], str]

    @classmethod
    def without(cls, hidden: str, function: Callable[..., object]) -> Self:
        """Returns the signature of `function` without the parameter `hidden`."""
        shown = cls.__new__(cls)
        shown.bare = _without_parameter(read_signature(function), hidden)
        shown._source = function, hidden
        return shown

    def __getattr__(self, name: str) -> object:
        """Initializes the base class when one of its attributes is first missed."""
        if "_source" in vars(self):
            function, hidden = self._source
            annotated = inspect.signature(function, annotation_format=Format.FORWARDREF)
            full = _without_parameter(annotated, hidden)
            parameters = list(full.parameters.values())
            super().__init__(parameters, return_annotation=full.return_annotation)
        return object.__getattribute__(self, name)
