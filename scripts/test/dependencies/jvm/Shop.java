import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.Measurements;
import io.github.fencelock.micrometer.FencelockMetrics;
import io.github.fencelock.otel.FencelockTelemetry;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import io.micrometer.core.instrument.simple.SimpleMeterRegistry;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.otel.bridge.OtelCurrentTraceContext;
import io.micrometer.tracing.otel.bridge.OtelTracer;
import io.opentelemetry.sdk.metrics.SdkMeterProvider;
import io.opentelemetry.sdk.testing.exporter.InMemoryMetricReader;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.integration.support.locks.LockRegistry;

/** Takes a lock through each bean of the starter, and checks that Micrometer and OpenTelemetry see locks. */
public class Shop {
  public static void main(String[] arguments) throws Exception {
    InMemorySpanExporter spans = InMemorySpanExporter.create();
    SdkTracerProvider tracers = SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(spans)).build();
    try (var context = new AnnotationConfigApplicationContext()) {
      context.getEnvironment().getPropertySources()
          .addFirst(new MapPropertySource("shop", Map.of("fencelock.url", "memory:")));
      context.registerBean(Tracer.class,
          () -> new OtelTracer(tracers.get("shop"), new OtelCurrentTraceContext(), event -> {}));
      context.register(FencelockAutoConfiguration.class);
      context.refresh();
      Client client = context.getBean(Client.class);

      SimpleMeterRegistry meters = new SimpleMeterRegistry();
      context.getBean(FencelockMetrics.class).bindTo(meters);
      takeLock(client);
      check(meters.find("fencelock.acquire.duration").meter() != null, "Micrometer has no metrics");
      check(!spans.getFinishedSpanItems().isEmpty(), "Micrometer Tracing has no span");

      Lock lock = context.getBean(LockRegistry.class).obtain("invoice-18");
      lock.lock();
      check(!client.inspect("locks:invoice-18").getHolders().isEmpty(), "the registry's lock has no holder");
      lock.unlock();

      LockProvider provider = context.getBean(LockProvider.class);
      var job = new LockConfiguration(Instant.now(), "report", Duration.ofMinutes(1), Duration.ZERO);
      SimpleLock running = provider.lock(job).orElseThrow();
      check(provider.lock(job).isEmpty(), "[broken promise] ShedLock's job has two holders");
      running.unlock();

      // The indicator's interface has another package in each major version of Boot.
      Object indicator = context.getBean("fencelockHealthIndicator");
      Object health = indicator.getClass().getInterfaces()[0].getMethod("health").invoke(indicator);
      check(health.toString().startsWith("UP"), "the health is " + health);

      spans.reset();
      InMemoryMetricReader reader = InMemoryMetricReader.create();
      FencelockTelemetry.install(SdkMeterProvider.builder().registerMetricReader(reader).build(), tracers);
      takeLock(client);
      check(reader.collectAllMetrics().stream()
              .anyMatch(metric -> metric.getName().equals("fencelock.acquire.duration")),
          "OpenTelemetry has no metrics");
      check(spans.getFinishedSpanItems().stream()
              .anyMatch(span -> span.getInstrumentationScopeInfo().getName().equals("fencelock")),
          "OpenTelemetry has no span");
    }
  }

  private static void takeLock(Client client) throws InterruptedException {
    try (Lease lease = client.lock("invoice-17").acquire()) {
      check(lease.getFence() > 0, "the lease has no fencing token");
    }
    Measurements.flush();
  }

  private static void check(boolean condition, String failure) {
    if (!condition) {
      throw new AssertionError(failure);
    }
  }
}
