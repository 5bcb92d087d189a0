package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.Lock;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.expression.MethodBasedEvaluationContext;
import org.springframework.core.DefaultParameterNameDiscoverer;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ParameterNameDiscoverer;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.expression.EvaluationContext;
import org.springframework.expression.EvaluationException;
import org.springframework.expression.Expression;
import org.springframework.expression.ParserContext;
import org.springframework.expression.common.CompositeStringExpression;
import org.springframework.expression.common.LiteralExpression;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;

/** A method's {@link Locked} annotation, parsed and checked. */
final class LockedMethod {
  private static final ParameterNameDiscoverer PARAMETER_NAMES = new DefaultParameterNameDiscoverer();
  private static final Pattern VARIABLE = Pattern.compile("#\\p{javaJavaIdentifierStart}");

  private final Method method;
  private final List<Expression> nameParts;
  private final Duration timeout;
  private final Duration ttl;
  private final String group;

  /** {@code resolve} replaces the placeholders of properties. */
  LockedMethod(Method method, Locked locked, UnaryOperator<String> resolve) {
    this.method = method;
    checkIsLockable();
    Expression name =
        new SpelExpressionParser().parseExpression(resolve.apply(locked.value()), ParserContext.TEMPLATE_EXPRESSION);
    this.nameParts =
        name instanceof CompositeStringExpression parts ? Arrays.asList(parts.getExpressions()) : List.of(name);
    checkHasNoBareVariable();
    this.timeout = duration(resolve.apply(locked.timeout()));
    this.ttl = duration(resolve.apply(locked.ttl()));
    this.group = resolve.apply(locked.group());
  }

  private static Duration duration(String text) {
    return text.isEmpty() ? null : DurationStyle.detectAndParse(text);
  }

  /** Refuses the syntax of {@code @Cacheable}, with which all calls would silently share one lock. */
  private void checkHasNoBareVariable() {
    for (Expression part : nameParts) {
      if (part instanceof LiteralExpression && VARIABLE.matcher(part.getExpressionString()).find()) {
        throw new IllegalStateException(this + " has a variable outside of #{…}: " + part.getExpressionString()
            + "; write a template such as invoice-#{#id}, or #{'#'} for the character");
      }
    }
  }

  /** Refuses a method whose work would run without the lock. */
  private void checkIsLockable() {
    if ((method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) != 0) {
      throw new IllegalStateException(this + " is private, static or final, so Spring can't lock it; remove that");
    }
    Class<?> result = method.getReturnType();
    boolean isAsync = AnnotatedElementUtils.hasAnnotation(method, Async.class)
        || AnnotatedElementUtils.hasAnnotation(method.getDeclaringClass(), Async.class);
    // With @Async, the whole method runs on the executor's thread, and returns a completed future.
    boolean endsLater = Future.class.isAssignableFrom(result) ? !isAsync
        : Flow.Publisher.class.isAssignableFrom(result)
            || CompletionStage.class.isAssignableFrom(result)
            || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null;
    if (endsLater || KotlinDetector.isSuspendingFunction(method)) {
      throw new IllegalStateException(
          this + " returns before its work is done, and would release the lock; use acquireAsync or withLock in it");
    }
  }

  /** Returns the lock's name for a call. */
  String name(Object target, Object[] arguments) {
    EvaluationContext context = new MethodBasedEvaluationContext(target, method, arguments, PARAMETER_NAMES);
    StringBuilder name = new StringBuilder();
    for (Expression part : nameParts) {
      Object value = evaluate(part, context);
      if (value == null) {
        throw new IllegalArgumentException(this + ": " + part.getExpressionString()
            + " is null; check the argument and its name, and compile with -parameters");
      }
      Method toString = ReflectionUtils.findMethod(value.getClass(), "toString");
      if (toString == null || toString.getDeclaringClass() == Object.class) {
        throw new IllegalArgumentException(this + ": " + part.getExpressionString()
            + " has no toString, so each object would get another lock; name its id instead");
      }
      name.append(value);
    }
    return name.toString();
  }

  private Object evaluate(Expression part, EvaluationContext context) {
    try {
      return part.getValue(context);
    } catch (EvaluationException failure) {
      throw new IllegalArgumentException(this + ": " + part.getExpressionString() + " gives no name ("
          + failure.getMessage() + "); check the argument, and write # before its name", failure);
    }
  }

  Lease acquire(Client client, String name) {
    Lock lock = client.lock(name);
    lock = ttl == null ? lock : lock.ttl(ttl);
    lock = group.isEmpty() ? lock : lock.group(group);
    try {
      return timeout == null ? lock.acquire() : lock.acquire(timeout);
    } catch (InterruptedException interrupted) {
      // The method may not declare this exception.
      Thread.currentThread().interrupt();
      CancellationException cancelled = new CancellationException("interrupted while waiting for " + lock);
      cancelled.initCause(interrupted);
      throw cancelled;
    }
  }

  @Override
  public String toString() {
    return "@Locked method " + method.getDeclaringClass().getName() + "." + method.getName();
  }
}
