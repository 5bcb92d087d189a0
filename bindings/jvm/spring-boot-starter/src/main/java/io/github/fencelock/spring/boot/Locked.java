package io.github.fencelock.spring.boot;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes each call of a bean's method hold a lock, which the method's arguments may name.
 *
 * <p>The lock is acquired before the method's transaction begins, and released after its end. If
 * the method runs in its caller's transaction, the lock is held until that one ends, which {@code
 * REQUIRES_NEW} and {@code NOT_SUPPORTED} avoid. After a loss of the lease, these transactions
 * roll back, and so does each that begins in the method. A thread that holds the lock by this
 * annotation does not wait for it again. {@link CurrentLease} has the lease.
 *
 * <p>A call throws the exceptions of {@link io.github.fencelock.Lock#acquire}, and a {@link
 * io.github.fencelock.LockLostException} at its end if the lease was lost. An interrupt ends the
 * wait with a {@link java.util.concurrent.CancellationException}. As with all of Spring's proxies,
 * a call from within the same bean takes no lock.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Locked {
  /**
   * The lock's name, with expressions for the arguments: {@code "invoice-#{#id}"}. A value must
   * not be null, and equal values must print alike in every process. So an object without a {@code
   * toString}, an unsorted set or map, and a {@code java.util.Date} are refused.
   *
   * @return the template of the name
   */
  String value();

  /**
   * The longest wait, such as {@code "5s"} or {@code "${billing.wait}"}. Zero makes one attempt.
   *
   * @return the timeout; by default there is none
   */
  String timeout() default "";

  /**
   * How long a crashed holder blocks the others: 50 ms to 1 h. The lease is renewed meanwhile.
   *
   * @return the TTL; by default 10 s, on Kubernetes 30 s
   */
  String ttl() default "";

  /**
   * The name under which the lock appears in metrics.
   *
   * @return the group; {@code default} by default
   */
  String group() default "";
}
