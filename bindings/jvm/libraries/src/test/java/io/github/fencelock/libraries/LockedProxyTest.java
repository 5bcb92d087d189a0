package io.github.fencelock.libraries;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.libraries.other.Base;
import io.github.fencelock.spring.boot.CurrentLease;
import io.github.fencelock.spring.boot.FencelockAutoConfiguration;
import io.github.fencelock.spring.boot.Locked;
import jakarta.annotation.PostConstruct;
import jakarta.annotation.PreDestroy;
import java.io.File;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import kotlin.coroutines.Continuation;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.web.context.request.async.DeferredResult;
import reactor.core.publisher.Mono;

/** However Spring calls a {@code @Locked} method, its work is locked, or the service doesn't start. */
class LockedProxyTest {
  private final ApplicationContextRunner starter = new ApplicationContextRunner()
      .withConfiguration(AutoConfigurations.of(AopAutoConfiguration.class, FencelockAutoConfiguration.class))
      .withPropertyValues("fencelock.url=memory:");

  @EnableAsync
  static class Background {
    @Async
    @Locked("a")
    public Future<String> start(CompletableFuture<Lease> lease, Future<String> work) {
      lease.complete(CurrentLease.get());
      return work;
    }
  }

  @EnableScheduling
  static class Ticking {
    private final CompletableFuture<String> lockName = new CompletableFuture<>();

    @Scheduled(fixedDelay = 3_600_000)
    @Locked("tick")
    void tick() {
      lockName.complete(CurrentLease.get().getName());
    }

    String awaitLockName() {
      return lockName.join();
    }
  }

  interface Repository {
    @Locked("order-#{#id}")
    String find(int id);
  }

  @Test
  void anAsyncMethodHoldsItsLockUntilItsFutureIsDone() {
    starter.withUserConfiguration(Background.class).run(context -> {
      CompletableFuture<Lease> lease = new CompletableFuture<>();
      CompletableFuture<String> work = new CompletableFuture<>();
      Future<String> result = context.getBean(Background.class).start(lease, work);
      await().atMost(Redis.HANG_LIMIT).until(() -> work.getNumberOfDependents() > 0);
      boolean wasHeld = lease.get().isHeld();
      work.complete("done");
      assertThat(wasHeld).as("[broken promise] the work runs without its lock").isTrue();
      assertThat(result.get()).isEqualTo("done");
      assertThat(lease.get().isHeld()).isFalse();
    });
  }

  @Test
  void aScheduledMethodIsLocked() {
    starter.withUserConfiguration(Ticking.class)
        .run(context -> assertThat(context.getBean(Ticking.class).awaitLockName()).isEqualTo("tick"));
  }

  @Test
  void aBeanThatIsAProxyOfAnInterfaceIsLocked() {
    // Spring Data makes its repositories in this way.
    ProxyFactory proxies = new ProxyFactory();
    proxies.setTarget(new Object());
    proxies.setInterfaces(Repository.class);
    proxies.addAdvice((MethodInterceptor) call ->
        call.getMethod().getName().equals("find") ? CurrentLease.get().getName() : call.proceed());
    starter.withBean(Repository.class, () -> (Repository) proxies.getProxy())
        .run(context -> assertThat(context.getBean(Repository.class).find(7)).isEqualTo("order-7"));
  }

  @Test
  void retriesSeeATimeoutAndALoss() {
    starter.withUserConfiguration(Retried.class).run(context -> {
      Client client = context.getBean(Client.class);
      Iterator<String> names = List.of("taken", "lost", "kept").iterator();
      List<String> runs = new ArrayList<>();
      try (Lease other = client.lock("taken").acquire()) {
        context.getBean(Retried.class).run(names::next, () -> {
          runs.add(CurrentLease.get().getName());
          client.lock("lost").reentrant().forceUnlock();
        });
        other.check();
      }
      assertThat(runs).containsExactly("lost", "kept");
    });
  }

  static class WithoutTransactions {
    @Locked("a")
    public void work() {
      CurrentLease.get().check();
    }

    public static void main(String[] arguments) {
      new LockedProxyTest().starter.withBean(WithoutTransactions.class)
          .run(context -> context.getBean(WithoutTransactions.class).work());
    }
  }

  /** It needs another process, as a {@code FilteredClassLoader} hides nothing from the starter's own classes. */
  @Test
  void aServiceWithoutSpringTxIsLocked() throws Exception {
    String path = Arrays.stream(System.getProperty("java.class.path").split(File.pathSeparator))
        .filter(jar -> !jar.contains("spring-tx") && !jar.contains("spring-integration-core"))
        .collect(Collectors.joining(File.pathSeparator));
    Process service = new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
        "-cp", path, WithoutTransactions.class.getName()).redirectErrorStream(true).start();
    String output = new String(service.getInputStream().readAllBytes());
    assertThat(service.waitFor()).as(output).isZero();
  }

  static class Private {
    @Locked("a")
    private void work() {}
  }

  static class Final {
    @Locked("a")
    public final void work() {}
  }

  static class Inheriting extends Base {}

  @kotlin.Metadata
  static class Suspending {
    @Locked("a")
    public Object work(Continuation<String> continuation) {
      return null;
    }
  }

  static class Returning<T> {
    @Locked("a")
    public T work() {
      return null;
    }
  }

  static class OfFuture extends Returning<CompletableFuture<String>> {}

  static class OfMono extends Returning<Mono<String>> {}

  static class OfFlow extends Returning<kotlinx.coroutines.flow.Flow<String>> {}

  static class OfCallable extends Returning<Callable<String>> {}

  static class OfDeferredResult extends Returning<DeferredResult<String>> {}

  static class OfReactiveBody extends Returning<ResponseEntity<Mono<String>>> {}

  static class OfPlainBody extends Returning<ResponseEntity<String>> {}

  static class Starting {
    @PostConstruct
    @Locked("a")
    void work() {}
  }

  static class Stopping {
    @PreDestroy
    @Locked("a")
    public void work() {}
  }

  static class Initializing implements InitializingBean {
    @Locked("a")
    @Override
    public void afterPropertiesSet() {}
  }

  static class NamingAnInitMethod {
    @Bean(initMethod = "work")
    OfPlainBody bean() {
      return new OfPlainBody();
    }
  }

  @Test
  void aMethodThatWouldRunWithoutItsLockStopsTheStart() {
    Map<String, List<Class<?>>> typesByMessage = Map.of(
        "work is private, static or final", List.of(Private.class, Final.class),
        "work is package-private", List.of(Inheriting.class),
        "work returns before", List.of(Suspending.class, OfFuture.class, OfMono.class, OfFlow.class, OfCallable.class,
            OfDeferredResult.class, OfReactiveBody.class),
        "is an init or destroy", List.of(Starting.class, Stopping.class, Initializing.class, NamingAnInitMethod.class));
    typesByMessage.forEach((message, types) -> types.forEach(type -> starter.withUserConfiguration(type)
        .run(context -> assertThat(context).as(type.getName()).getFailure().hasStackTraceContaining(message))));
    starter.withUserConfiguration(OfPlainBody.class).run(context -> assertThat(context).hasNotFailed());
  }
}
