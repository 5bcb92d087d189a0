package io.github.fencelock.clients

import io.github.fencelock.InvalidArgumentException
import java.lang.reflect.InaccessibleObjectException
import java.lang.reflect.InvocationTargetException
import java.lang.reflect.Method
import java.util.Optional
import java.util.concurrent.ConcurrentHashMap

/** Throws for a client with a setting that fencelock can't reproduce. */
internal fun refuse(what: String, advice: String = "pass a URL instead"): Nothing =
    throw InvalidArgumentException("fencelock can't connect by $what; $advice")

private fun Class<*>.classHierarchy(): Sequence<Class<*>> = generateSequence(this) { it.superclass }

/**
 * Caches a search through a class. Programs call `Fencelock.shared` for every lock, and reflection copies all methods
 * of a class each time. The values must be of the JDK's types, or they would keep fencelock's class loader alive.
 */
private class ByClass<T>(private val search: (Class<*>) -> T) : ClassValue<T>() {
    override fun computeValue(type: Class<*>): T = search(type)
}

private fun Class<*>.ancestors(): List<Class<*>> =
    listOf(this) + (listOfNotNull(superclass) + interfaces).flatMap { it.ancestors() }

private val ancestorNames = ByClass { type -> type.ancestors().mapTo(HashSet()) { it.name } }

/** The methods without arguments that were looked up, by name. */
private val foundMethods = ByClass { ConcurrentHashMap<String, Optional<Method>>() }

/** Whether this is an instance of a class or interface. A name that ends with a dot matches a whole package. */
internal fun Any.isA(name: String): Boolean =
    ancestorNames.get(javaClass).let { all -> if (name.endsWith(".")) all.any { it.startsWith(name) } else name in all }

private fun Any.method(name: String): Method? =
    foundMethods.get(javaClass).getOrPut(name) { Optional.ofNullable(javaClass.findMethod(name)) }.orElse(null)

private fun Class<*>.findMethod(name: String) = methods.firstOrNull { it.name == name && it.parameterCount == 0 }
    ?: classHierarchy().flatMap { it.declaredMethods.asSequence() }
        .firstOrNull { it.name == name && it.parameterCount == 0 }

private fun Any.fieldNamed(name: String) =
    javaClass.classHierarchy().flatMap { it.declaredFields.asSequence() }.firstOrNull { it.name == name }

/** Calls a method without arguments. */
internal fun Any.call(name: String): Any? = reflecting(name) {
    // A public method may belong to a class that is not public.
    (method(name) ?: refuseMissing(name)).apply { trySetAccessible() }.invoke(this)
}

/** Calls a method that only some versions have; null in the others. */
internal fun Any.callIfPresent(name: String): Any? = if (reflecting(name) { method(name) } == null) null else call(name)

/** Reads a field that has no public method. */
internal fun Any.field(name: String): Any? = reflecting(name) {
    (fieldNamed(name) ?: refuseMissing(name)).apply { isAccessible = true }.get(this)
}

internal fun Any.hasField(name: String): Boolean = reflecting(name) { fieldNamed(name) != null }

/** Calls a getter, and throws if its result is null or has another type. */
internal inline fun <reified T> Any.get(name: String): T = call(name) as? T ?: refuseMissing(name)

/** Reads a field, and throws if its value is null or has another type. */
internal inline fun <reified T> Any.requireField(name: String): T = field(name) as? T ?: refuseMissing(name)

/** Calls a method that returns an `Optional`, and unwraps it; null if it is empty or the method is missing. */
internal fun Any.optional(name: String): Any? = (callIfPresent(name) as Optional<*>?)?.orElse(null)

internal fun Any.refuseMissing(name: String): Nothing =
    refuse("this version of ${javaClass.name}, as it can't read $name")

private fun <T> Any.reflecting(name: String, read: () -> T): T = try {
    read()
} catch (failed: InvocationTargetException) {
    // The cause's message is left out, as it may contain a password.
    refuse("${javaClass.name}, as $name throws a ${failed.cause?.javaClass?.name}")
} catch (_: InaccessibleObjectException) {
    refuse("${javaClass.name}, as its module hides $name", "pass a URL, or open the package by --add-opens")
} catch (_: IllegalAccessException) {
    refuse("${javaClass.name}, as its module hides $name", "pass a URL, or open the package by --add-opens")
} catch (_: LinkageError) {
    refuseMissing(name)
}
