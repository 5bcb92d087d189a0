package io.github.fencelock.spring.boot;

import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.support.MergedBeanDefinitionPostProcessor;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;

/** Refuses {@link Locked} on a bean's init and destroy methods, which Spring calls without the proxy. */
final class LifecycleCheck implements MergedBeanDefinitionPostProcessor {
  @Override
  public void postProcessMergedBeanDefinition(RootBeanDefinition definition, Class<?> type, String beanName) {
    for (String name : callbacksOf(definition, type)) {
      Method method = ReflectionUtils.findMethod(type, StringUtils.unqualify(name));
      if (method != null && AnnotatedElementUtils.hasAnnotation(method, Locked.class)) {
        throw new IllegalStateException(LockedMethod.describe(method) + " is an init or destroy method, which Spring "
            + "calls without the lock; acquire the lock in it, or make it an @EventListener");
      }
    }
  }

  private static List<String> callbacksOf(RootBeanDefinition definition, Class<?> type) {
    // The "externally managed" methods are those with @PostConstruct or @PreDestroy.
    List<String> names = new ArrayList<>(definition.getExternallyManagedInitMethods());
    names.addAll(definition.getExternallyManagedDestroyMethods());
    Stream.of(definition.getInitMethodNames(), definition.getDestroyMethodNames())
        .filter(Objects::nonNull).flatMap(Arrays::stream).filter(StringUtils::hasText).forEach(names::add);
    if (InitializingBean.class.isAssignableFrom(type)) {
      names.add("afterPropertiesSet");
    }
    if (DisposableBean.class.isAssignableFrom(type)) {
      names.add("destroy");
    }
    return names;
  }
}
