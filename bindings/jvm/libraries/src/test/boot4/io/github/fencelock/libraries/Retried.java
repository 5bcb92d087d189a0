package io.github.fencelock.libraries;

import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.Locked;
import java.util.function.Supplier;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.resilience.annotation.Retryable;

/** A locked method with Spring's own retries. {@code name} is called once for each attempt to lock. */
@EnableResilientMethods
class Retried {
  @Retryable(includes = {AcquireTimeoutException.class, LockLostException.class}, delay = 1)
  @Locked(value = "#{#name.get()}", timeout = "0")
  public void run(Supplier<String> name, Runnable work) {
    work.run();
  }
}
