package otelfencelock

import (
	"context"
	"strings"

	fencelock "github.com/fencelock/fencelock/bindings/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

// newSpanHook returns a hook that records a span for each acquire. The span's context is dropped, as the caller's work is
// not part of the acquire.
func newSpanHook(tracer trace.Tracer) fencelock.AcquireHook {
	return func(ctx context.Context, start fencelock.AcquireStart) func(fencelock.AcquireEnd) {
		_, span := tracer.Start(ctx, "fencelock.acquire", trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(
			attribute.String("fencelock.lock.name", toValidUTF8(start.Name)),
			attribute.String("fencelock.group", toValidUTF8(start.Group)),
		))
		return func(end fencelock.AcquireEnd) {
			defer span.End()
			span.SetAttributes(attribute.String("fencelock.outcome", end.Outcome))
			switch end.Outcome {
			case "acquired":
				span.SetAttributes(
					attribute.Int64("fencelock.fence", int64(end.Fence)),
					attribute.Float64("fencelock.wait.duration", end.Waited.Seconds()),
				)
			case "busy", "cancelled":
			default:
				span.SetAttributes(attribute.String("error.type", end.Outcome))
				span.SetStatus(codes.Error, toValidUTF8(end.Err.Error()))
			}
		}
	}
}

// toValidUTF8 replaces invalid bytes, as in a name that fencelock will reject. OTLP would drop the whole batch for them.
func toValidUTF8(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
