package io.github.fencelock.libraries;

import io.github.fencelock.AcquireTimeoutException;
import io.github.fencelock.LockLostException;
import io.github.fencelock.spring.boot.Locked;
import java.util.function.Supplier;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.retry.annotation.Retryable;

/** A locked method with the retries of Spring Retry. {@code name} is called once for each attempt to lock. */
@EnableRetry
class Retried {
  @Retryable(retryFor = {AcquireTimeoutException.class, LockLostException.class}, backoff = @Backoff(1))
  @Locked(value = "#{#name.get()}", timeout = "0")
  public void run(Supplier<String> name, Runnable work) {
    work.run();
  }
}
