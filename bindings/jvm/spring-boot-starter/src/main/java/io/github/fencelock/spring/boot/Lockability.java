package io.github.fencelock.spring.boot;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.Future;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;

/** Finds the {@link Locked} methods whose work would run without the lock. */
final class Lockability {
  /** The results that stand for work that is yet to run. They are names, as most of their libraries are optional. */
  private static final Set<String> DEFERRED_RESULTS = Set.of(
      "java.util.concurrent.Callable",
      "java.util.concurrent.CompletionStage",
      "java.util.concurrent.Flow$Publisher",
      "java.util.concurrent.Future",
      "kotlinx.coroutines.Job",
      "kotlinx.coroutines.flow.Flow",
      "org.reactivestreams.Publisher",
      "org.springframework.web.context.request.async.DeferredResult",
      "org.springframework.web.context.request.async.WebAsyncTask",
      "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");
  private static final String RESPONSE_ENTITY = "org.springframework.http.ResponseEntity";

  private Lockability() {}

  /** Throws unless a proxy of {@code beanType} can hold a lock during all the work of this method. */
  static void check(Method method, Class<?> beanType) {
    String subject = LockedMethod.describe(method);
    int modifiers = method.getModifiers();
    if ((modifiers & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) != 0) {
      throw new IllegalStateException(subject + " is private, static or final, so Spring can't lock it; remove that");
    }
    if ((modifiers & (Modifier.PUBLIC | Modifier.PROTECTED)) == 0
        && !method.getDeclaringClass().getPackageName().equals(beanType.getPackageName())) {
      throw new IllegalStateException(subject + " is package-private, and " + beanType.getName()
          + " is in another package, so Spring can't lock it; make it protected or public");
    }
    ResolvableType result = ResolvableType.forMethodReturnType(method, beanType);
    if (KotlinDetector.isSuspendingFunction(method) || !returnsAsyncFuture(method) && isDeferred(result)) {
      throw new IllegalStateException(subject
          + " returns before its work is done, and would release the lock; use acquireAsync or withLock in it");
    }
  }

  /** Whether the method runs on an executor's thread, which then waits for the future that it returns. */
  static boolean returnsAsyncFuture(Method method) {
    return Future.class.isAssignableFrom(method.getReturnType())
        && (AnnotatedElementUtils.hasAnnotation(method, Async.class)
            || AnnotatedElementUtils.hasAnnotation(method.getDeclaringClass(), Async.class));
  }

  private static boolean isDeferred(ResolvableType result) {
    Class<?> type = result.toClass();
    if (type.getName().equals(RESPONSE_ENTITY)) {
      return isDeferred(result.getGeneric());
    }
    return hasDeferredAncestor(type) || ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) != null;
  }

  private static boolean hasDeferredAncestor(Class<?> type) {
    return type != null && (DEFERRED_RESULTS.contains(type.getName())
        || hasDeferredAncestor(type.getSuperclass())
        || Arrays.stream(type.getInterfaces()).anyMatch(Lockability::hasDeferredAncestor));
  }
}
