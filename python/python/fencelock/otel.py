"""Metrics and traces for OpenTelemetry. It needs `pip install opentelemetry-api`.

    >>> import fencelock.otel
    >>> fencelock.otel.instrument()
    >>> fencelock.otel.uninstrument()

`opentelemetry-instrument` calls `instrument` by itself.
"""

import functools
from collections.abc import Callable, Sequence
from typing import Any, Final

try:
    from opentelemetry import metrics, trace
except ImportError as error:
    raise ModuleNotFoundError(
        "fencelock.otel needs OpenTelemetry's API; run `pip install opentelemetry-api`",
        name="opentelemetry",
    ) from error

from fencelock import _spans, measurements
from fencelock._native import __version__
from fencelock.errors import InvalidArgumentError
from fencelock.measurements import INSTRUMENTS, Series

__all__ = ["Instrumentor", "instrument", "uninstrument"]

_SCOPE: Final = "fencelock"

_NO_SPAN: Final = trace.set_span_in_context(trace.INVALID_SPAN)
"""A context without a span. Otherwise the SDK would link all callers' values, as exemplars, to the
span that is active during a `flush`.
"""


class _Recorder:
    """Records each collection in the instruments of one meter provider."""

    def __init__(self, provider: metrics.MeterProvider | None) -> None:
        # None stands for the global provider, which may be a proxy for one that is set later.
        self.provider = None if provider is metrics.get_meter_provider() else provider
        self.levels: Sequence[Series] = ()
        self.was_collected = False
        self._record_by_name: dict[str, Callable[..., None]] = {}
        meter = metrics.get_meter(_SCOPE, __version__, provider)
        for name, definition in INSTRUMENTS.items():
            metadata = definition.unit, definition.description
            if definition.kind == "counter":
                self._record_by_name[name] = meter.create_counter(name, *metadata).add
            elif definition.kind == "histogram":
                self._record_by_name[name] = meter.create_histogram(
                    name, *metadata, explicit_bucket_boundaries_advisory=list(definition.buckets)
                ).record
            else:
                observe = functools.partial(_observe_level, self.provider, name)
                meter.create_observable_up_down_counter(name, [observe], *metadata)

    def on_collection(self, collected: Sequence[Series]) -> None:
        self.levels = [series for series in collected if series.name not in self._record_by_name]
        self.record(collected)

    def record(self, collected: Sequence[Series]) -> None:
        for series in collected:
            record, attributes = self._record_by_name.get(series.name), dict(series.attributes)
            if record is not None:
                is_count = INSTRUMENTS[series.name].kind == "counter"
                for value in series.values:
                    record(int(value) if is_count else value, attributes, _NO_SPAN)


_recorder: _Recorder | None = None
_unsubscribe: Callable[[], None] | None = None


def _observe_level(
    provider: metrics.MeterProvider | None, name: str, _options: metrics.CallbackOptions
) -> list[metrics.Observation]:
    """Reports a level's current values.

    A provider keeps its first callback forever, so the callback looks up the current `_recorder`.
    """
    recorder, default = _recorder, metrics.get_meter_provider()
    if recorder is None or (recorder.provider or default) is not (provider or default):
        return []
    # A provider collects levels first, so flushing here also updates the counters for this export.
    measurements._flush_unless_stuck()
    if not recorder.was_collected:
        # A provider that was set late has missed the counters' initial zeros.
        recorder.was_collected = True
        recorder.record(list(measurements._zero_counters.values()))
    return [
        metrics.Observation(int(series.values[0]), dict(series.attributes), _NO_SPAN)
        for series in recorder.levels
        if series.name == name
    ]


def instrument(
    meter_provider: metrics.MeterProvider | None = None,
    tracer_provider: trace.TracerProvider | None = None,
) -> None:
    """Reports metrics of all clients of this process, and a span for each acquire.

    Forked children report, too. Calling this again replaces the providers, without duplicating
    metrics or spans.

    Args:
        meter_provider: The provider for metrics. Default: the global one, also if it is set later.
        tracer_provider: The provider for spans. Default: the global one, also if it is set later.
            With `opentelemetry.trace.NoOpTracerProvider()`, there are only metrics.

    Raises:
        InvalidArgumentError: An argument is not a provider of its kind.
    """
    global _recorder, _unsubscribe
    _check_provider(meter_provider, "meter_provider", "get_meter")
    _check_provider(tracer_provider, "tracer_provider", "get_tracer")
    tracer = trace.get_tracer(_SCOPE, __version__, tracer_provider)
    recorder = _Recorder(meter_provider)
    # Successive recorders share one subscription, so that the engine measures without a gap.
    measurements.flush()
    _recorder = recorder
    _unsubscribe = _unsubscribe or measurements.subscribe(_on_collection)
    _spans.untrace()
    if not isinstance(tracer, trace.NoOpTracer):
        _spans.trace(tracer)


def _on_collection(collected: Sequence[Series]) -> None:
    if (recorder := _recorder) is not None:
        recorder.on_collection(collected)


def uninstrument() -> None:
    """Records the last measurements, and undoes `instrument`. A further call does nothing."""
    global _recorder, _unsubscribe
    _spans.untrace()
    if _unsubscribe is not None:
        _unsubscribe()
    _recorder = _unsubscribe = None


def _check_provider(provider: object, what: str, method: str) -> None:
    if provider is not None and not hasattr(provider, method):
        raise InvalidArgumentError(
            f"{what} is of type {type(provider).__name__}, which has no {method}(); give a "
            "provider of that kind, or leave it out"
        )


class Instrumentor:
    """The entry point for `opentelemetry-instrument`, with the methods of its instrumentors."""

    def instrument(self, **options: Any) -> None:  # noqa: ANN401 -- each distribution has its own
        """Calls `instrument` with the providers among the options, and ignores the others."""
        instrument(options.get("meter_provider"), options.get("tracer_provider"))

    def uninstrument(self, **_options: object) -> None:
        """Calls `uninstrument`."""
        uninstrument()
