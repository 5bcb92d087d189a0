package io.github.fencelock.spring.boot;

import io.github.fencelock.Client;
import io.github.fencelock.Lease;
import io.github.fencelock.SpringTransaction;
import io.github.fencelock.SuspendedTransactions;
import io.github.fencelock.spring.boot.CurrentLease.Grant;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.ClassUtils;

/** Wraps the calls of {@link Locked} methods in their locks. */
@SuppressWarnings("serial") // Spring's advisors are Serializable, but one with a bean factory is never serialized.
final class LockedAdvisor extends StaticMethodMatcherPointcutAdvisor {
  /**
   * Before transactions, which are last, and after security and retries, which must see the lock's errors. Spring
   * Retry has the same order, but wins the tie, as Spring lists its kind of advisor first.
   */
  private static final int ORDER = LOWEST_PRECEDENCE - 1;
  private static final boolean HAS_TRANSACTIONS = ClassUtils.isPresent(
      "org.springframework.transaction.support.TransactionSynchronizationManager",
      LockedAdvisor.class.getClassLoader());

  private final ConfigurableBeanFactory beans;
  /** Looked up at the first call, as an advisor is made before the ordinary beans. */
  private volatile Client client;
  private final Map<Class<?>, Map<Method, LockedMethod>> methods = new ConcurrentHashMap<>();

  LockedAdvisor(ConfigurableBeanFactory beans) {
    this.beans = beans;
    setOrder(ORDER);
    setClassFilter(type -> !methodsOf(type).isEmpty());
    setAdvice((MethodInterceptor) this::invoke);
  }

  @Override
  public boolean matches(Method method, Class<?> type) {
    return find(method, type) != null;
  }

  private LockedMethod find(Method method, Class<?> type) {
    // The annotations of a JDK proxy, such as a repository of Spring Data, are known by the interfaces' methods.
    return methodsOf(type).get(Proxy.isProxyClass(type) ? method : AopUtils.getMostSpecificMethod(method, type));
  }

  /** Parses all annotations of a class when its bean is made, so that a mistake stops the service's start. */
  private Map<Method, LockedMethod> methodsOf(Class<?> beanType) {
    if (!AnnotationUtils.isCandidateClass(beanType, Locked.class)) {
      return Map.of();
    }
    return methods.computeIfAbsent(ClassUtils.getUserClass(beanType), type -> {
      MethodIntrospector.MetadataLookup<LockedMethod> parse = method -> {
        Locked locked = AnnotatedElementUtils.findMergedAnnotation(method, Locked.class);
        return locked == null ? null : new LockedMethod(method, type, locked, beans::resolveEmbeddedValue);
      };
      return MethodIntrospector.selectMethods(type, parse);
    });
  }

  private Object invoke(MethodInvocation call) throws Throwable {
    Object target = call.getThis();
    LockedMethod method = find(call.getMethod(), target.getClass());
    String name = method.name(target, call.getArguments());
    List<SpringTransaction> suspended = HAS_TRANSACTIONS ? JoinedTransactions.suspended(call, this) : List.of();
    if (HAS_TRANSACTIONS && method.untilCommit) {
      JoinedTransactions.checkJoinsNoFinished(call, this, method);
    }
    Grant outer = CurrentLease.find(client(), name);
    if (outer != null) {
      outer.lease().check();
      if (outer.protectsRows() && method.untilCommit && !outer.suspended().containsAll(suspended)) {
        throw SuspendedTransactions.nestedCallError(method.toString(), name);
      }
      return proceed(call, method, outer, null);
    }
    // A future's work may outlast the method's transaction, so no hook of that transaction may borrow the lease.
    OwnTransaction own = HAS_TRANSACTIONS && !method.returnsAsyncFuture ? JoinedTransactions.own(call, this) : null;
    Lease lease = method.acquire(client(), name, HAS_TRANSACTIONS ? JoinedTransactions.open(call, this) : List.of());
    // Release in the same way if the method throws: it may have written, and its caller may still commit that.
    try (AutoCloseable release = () -> release(lease, call, own)) {
      return proceed(call, method, new Grant(client(), lease, method.untilCommit, suspended), own);
    } catch (Throwable failure) {
      if (HAS_TRANSACTIONS) {
        SpringTransaction.all().forEach(around -> around.noteFailure(List.of(lease)));
      }
      throw failure;
    }
  }

  private void release(Lease lease, MethodInvocation call, OwnTransaction own) {
    if (own == null || !own.hasTakenLease()) {
      lease.closeIn(HAS_TRANSACTIONS ? JoinedTransactions.open(call, this) : List.of());
    }
  }

  /** Holds no mutex during the lookup: a thread that makes a bean has Spring's, and may call a locked method. */
  private Client client() {
    if (client == null) {
      client = beans.getBean(Client.class);
    }
    return client;
  }

  private Object proceed(MethodInvocation call, LockedMethod method, Grant grant, OwnTransaction own) throws Throwable {
    CurrentLease.enter(grant, own);
    try {
      Object result = call.proceed();
      method.awaitWork(result);
      return result;
    } finally {
      CurrentLease.leave();
    }
  }

  /** Registers the creator of proxies, without which the annotation would do nothing. */
  static final class Registrar implements ImportBeanDefinitionRegistrar {
    @Override
    public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
      AopConfigUtils.registerAutoProxyCreatorIfNecessary(registry);
    }
  }
}
