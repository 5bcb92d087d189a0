package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.FencelockException;
import io.github.fencelock.micrometer.FencelockMetrics;
import io.github.fencelock.micrometer.FencelockTracing;
import io.micrometer.tracing.Tracer;
import java.util.Optional;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;

/** The beans for health, metrics and spans. Spring loads each class only if its library is there. */
final class MonitoringBeans {
  private static final String INDICATOR = "fencelockHealthIndicator";

  private MonitoringBeans() {}

  /** Probes the server by inspecting a lock, and returns the failure; empty if the server responds. */
  private static Optional<Exception> failureOf(Client client) {
    try {
      client.inspect("fencelock-health");
      return Optional.empty();
    } catch (FencelockException failed) {
      return Optional.of(failed);
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
      return Optional.of(interrupted);
    }
  }

  /** Does what Boot's ConditionalOnEnabledHealthIndicator does, which is in another package in each version. */
  static class HealthIsEnabled implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      Environment environment = context.getEnvironment();
      boolean byDefault = environment.getProperty("management.health.defaults.enabled", Boolean.class, true);
      return environment.getProperty("management.health.fencelock.enabled", Boolean.class, byDefault);
    }
  }

  @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
  @Conditional(HealthIsEnabled.class)
  static class HealthOfBoot3 {
    @Bean
    @ConditionalOnMissingBean(name = INDICATOR)
    org.springframework.boot.actuate.health.HealthIndicator fencelockHealthIndicator(Client client) {
      return () -> failureOf(client)
          .map(org.springframework.boot.actuate.health.Health::down)
          .orElseGet(org.springframework.boot.actuate.health.Health::up)
          .build();
    }
  }

  @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
  @Conditional(HealthIsEnabled.class)
  static class HealthOfBoot4 {
    @Bean
    @ConditionalOnMissingBean(name = INDICATOR)
    HealthIndicator fencelockHealthIndicator(Client client) {
      return () -> failureOf(client).map(Health::down).orElseGet(Health::up).build();
    }
  }

  @ConditionalOnClass(name = "io.micrometer.core.instrument.MeterRegistry")
  static class Metrics {
    @Bean
    @ConditionalOnMissingBean
    FencelockMetrics fencelockMetrics() {
      return new FencelockMetrics();
    }
  }

  @ConditionalOnClass(name = "io.micrometer.tracing.Tracer")
  static class Tracing {
    /** Returns null without a tracer. ConditionalOnBean would need an ordering after every source of tracers. */
    @Bean
    @ConditionalOnMissingBean
    FencelockTracing fencelockTracing(ObjectProvider<Tracer> tracers) {
      Tracer tracer = tracers.getIfUnique();
      return tracer == null ? null : new FencelockTracing(tracer);
    }
  }
}
