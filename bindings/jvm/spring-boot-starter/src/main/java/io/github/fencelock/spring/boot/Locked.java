package io.github.fencelock.spring.boot;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Makes each call of a bean's method hold a lock, which the method's arguments may name.
 *
 * <p>The lock is acquired before the method's transaction begins, and released when the call ends,
 * after that transaction's hooks and listeners. A listener on that thread that asks for the same
 * lock gets the method's lease. It has to ask by this annotation if other advice, such as a retry,
 * lies between the lock and the transaction, if an {@code @Async} method returns a future, or if
 * {@link #untilCommit} is off. Any other request then throws a {@link
 * io.github.fencelock.WouldDeadlockException}.
 *
 * <p>If the method runs in its caller's transaction, the lock is held until that one ends, and until
 * the hooks and listeners have run that the method has registered. A read-only transaction keeps it
 * only if there are such hooks. {@code REQUIRES_NEW} and {@code NOT_SUPPORTED} free it when the
 * method returns. If the suspended transaction already keeps
 * the lock, the call throws a {@link io.github.fencelock.WouldDeadlockException}.
 * After a loss of the lease, these transactions
 * roll back, and so does each that begins in the method. A thread that holds the lock by this
 * annotation does not wait for it again, and the options of the outer call apply. Such a nested call
 * throws a {@code WouldDeadlockException} if a transaction that ran under the lock is suspended.
 * {@link CurrentLease} has the lease.
 *
 * <p>A call throws the exceptions of {@link io.github.fencelock.Lock#acquire}, and a {@link
 * io.github.fencelock.LockLostException} at its end if the lease was lost. An interrupt ends the
 * wait with a {@link java.util.concurrent.CancellationException}. As with all of Spring's proxies,
 * a call from within the same bean takes no lock. A {@code @Transactional} method that would join a
 * finished transaction, from an {@code afterCommit} hook or a transactional listener, throws an
 * {@code IllegalTransactionStateException}.
 *
 * <p>The application fails to start if you put {@code @Locked} on:
 *
 * <ul>
 *   <li>a private, static, final or {@code suspend} method, or an init or destroy method (such as
 *   {@code @PostConstruct}). Spring's proxy can't intercept these methods.
 *   <li>a method that returns a {@code Mono}, {@code Flux}, {@code Flow}, {@code Callable},
 *   {@code DeferredResult} or {@code Future}. Such a method would release the lock before its work
 *   is done. However, an {@code @Async} method may return a {@code Future}.
 * </ul>
 *
 * <p>Other lazy results, such as a {@code Stream}, cause no start-up error, but are consumed after
 * the lock is released.
 *
 * <p>Inside the caller's transaction:
 *
 * <ul>
 *   <li>If the caller has open transactions on several databases, the lock stays held until the
 *   last transaction ends. If Spring suspends a transaction during the method's call, fencelock
 *   doesn't wait for that transaction to end.
 *   <li>A rollback to a savepoint releases no lock.
 *   <li>A container's JTA transaction can begin without a transaction manager bean. fencelock then
 *   keeps its locks until the {@code afterCommit} hooks have run. A call from a hook is refused only
 *   if the transaction manager is a bean.
 *   <li>Suppose that you nest transactions from two different transaction managers, and take a lock
 *   in the inner transaction. If the outer transaction uses JTA or has no transaction manager bean,
 *   fencelock releases the lock before the outer transaction ends.
 *   <li>With AspectJ weaving, fencelock ignores the method's {@code @Transactional}, and always
 *   keeps the lock until the caller's transaction ends.
 * </ul>
 *
 * <p>{@code @Retryable} wraps {@code @Locked}, so it can retry after a lock error. Each attempt
 * acquires the lock anew. If an aspect of your own has an {@code @Order}, Spring calls that aspect
 * before fencelock acquires the lock.
 *
 * <p>The starter knows each transaction manager that is a bean, or that {@code @Transactional} or a
 * {@code TransactionTemplate} bean uses. With another manager, or without the starter:
 *
 * <ul>
 *   <li>End a JPA transaction with {@code flush()}. Otherwise JPA writes after fencelock's last
 *   check of the lease.
 *   <li>If you nest the transactions of two managers, only the inner one keeps the lock.
 *   <li>If a transaction has used no lock, its {@code afterCommit} hook looks like its body. A
 *   {@code REQUIRES_NEW} call there is refused a lock that the hook has released before.
 *   <li>On another database than PostgreSQL, a listener's call of a method with {@code REQUIRED}
 *   looks like a new transaction, so its lock is released before its writes commit. Use {@code
 *   REQUIRES_NEW}.
 * </ul>
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface Locked {
  /**
   * The lock's name, with expressions for the arguments: {@code "invoice-#{#id}"}.
   *
   * <p>Other braces, such as those of a Redis hash tag, are literal text. To keep fencelock from
   * interpreting some text, quote it: {@code #{'...'}}. Write {@code a#{#id}} rather than
   * {@code #{'a' + #id}}, because {@code +} hides a null argument from fencelock's checks.
   *
   * <p>The application fails to start if a lock name has a bare {@code #id} (the {@code @Cacheable}
   * syntax) instead of {@code #{#id}}. Start-up also fails if you write {@code invoice-{id}} by
   * mistake for {@code invoice-#{#id}}. fencelock detects that mistake only in code compiled with
   * {@code -parameters}, and only in names that have no {@code #{...}} expression.
   *
   * <p>Equal arguments must produce the same lock name on every host. So a call throws an
   * {@code IllegalArgumentException} if you build its lock name from:
   *
   * <ul>
   *   <li>null, an unknown variable, or an expression that fails
   *   <li>an object that has no {@code toString} method of its own
   *   <li>a collection or an array, whose items need {@link io.github.fencelock.Client#lockAll}
   *   <li>an unsorted map with several items
   *   <li>a {@code java.util.Date}, because its text depends on the host's time zone
   * </ul>
   *
   * <p>fencelock also checks the values inside a map, inside a tuple such as a {@code Pair}, and in
   * fields that {@code toString} prints as {@code name=value}. There, a collection is accepted if it
   * has a fixed order. If your own code builds a string for the lock name, fencelock can't check the
   * values that went into the string.
   *
   * @return the template of the name
   */
  String value();

  /**
   * The longest wait, such as {@code "5s"}, {@code "1m30s"} or {@code "${billing.wait}"}. Zero makes one attempt.
   *
   * @return the timeout; by default there is none, and inside a transaction it is 20 s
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

  /**
   * Whether the lock stays held until the caller's transaction ends, as {@link
   * io.github.fencelock.Lock#untilCommit} describes. Turn it off for a lock that protects no rows.
   *
   * @return whether transactions keep the lock; true by default
   */
  boolean untilCommit() default true;
}
