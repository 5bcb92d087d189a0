from __future__ import annotations
import functools
from collections.abc import Callable, Sequence
from typing import Any, Final
try:
    from opentelemetry import metrics, trace
except ImportError as error:
    raise ModuleNotFoundError("fencelock.otel needs OpenTelemetry's API; run `pip install opentelemetry-api`", name='opentelemetry') from error
from fencelock import __version__, measurements
from fencelock._api import _spans
from fencelock.errors import InvalidArgumentError
from fencelock.measurements import INSTRUMENTS, Series
__all__ = ['Instrumentor', 'instrument', 'uninstrument']
_SCOPE: Final = 'fencelock'
_NO_SPAN: Final = trace.set_span_in_context(trace.INVALID_SPAN)

class _Recorder:

    def __init__(self, provider: metrics.MeterProvider | None) -> None:
        self.provider = None if provider is metrics.get_meter_provider() else provider
        self.levels: Sequence[Series] = ()
        self.was_collected = False
        self._record_by_name: dict[str, Callable[..., None]] = {}
        meter = metrics.get_meter(_SCOPE, __version__, provider)
        for name, definition in INSTRUMENTS.items():
            metadata = (definition.unit, definition.description)
            if definition.kind == 'counter':
                self._record_by_name[name] = meter.create_counter(name, *metadata).add
            elif definition.kind == 'histogram':
                self._record_by_name[name] = meter.create_histogram(name, *metadata, explicit_bucket_boundaries_advisory=list(definition.buckets)).record
            else:
                observe = functools.partial(_observe_level, self.provider, name)
                meter.create_observable_up_down_counter(name, [observe], *metadata)

    def on_collection(self, collected: Sequence[Series]) -> None:
        ...

    def record(self, collected: Sequence[Series]) -> None:
        ...
_recorder: _Recorder | None = None
_unsubscribe: Callable[[], None] | None = None

def _observe_level(provider: metrics.MeterProvider | None, name: str, _options: metrics.CallbackOptions) -> list[metrics.Observation]:
    ...

def instrument(meter_provider: metrics.MeterProvider | None=None, tracer_provider: trace.TracerProvider | None=None) -> None:
    ...

def _on_collection(collected: Sequence[Series]) -> None:
    ...

def uninstrument() -> None:
    ...

def _check_provider(provider: object, what: str, method: str) -> None:
    ...

class Instrumentor:

    def instrument(self, **options: Any) -> None:
        ...

    def uninstrument(self, **_options: object) -> None:
        ...
