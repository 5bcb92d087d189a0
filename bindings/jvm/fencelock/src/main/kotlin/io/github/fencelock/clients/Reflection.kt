package io.github.fencelock.clients

import io.github.fencelock.InvalidArgumentException
import java.lang.reflect.InaccessibleObjectException
import java.lang.reflect.InvocationTargetException

/** Refuses a client with something that fencelock can't take over. */
internal fun refuse(what: String, advice: String = "pass a URL instead"): Nothing =
    throw InvalidArgumentException("fencelock can't connect by $what; $advice")

private fun Class<*>.lineage(): Sequence<Class<*>> = generateSequence(this) { it.superclass }

private fun Class<*>.hasAncestor(test: (String) -> Boolean): Boolean =
    test(name) || superclass?.hasAncestor(test) == true || interfaces.any { it.hasAncestor(test) }

/** Whether this is an instance of a class or interface. A name that ends with a dot stands for all in a package. */
internal fun Any.isA(name: String): Boolean =
    javaClass.hasAncestor { if (name.endsWith(".")) it.startsWith(name) else it == name }

private fun Any.method(name: String) = javaClass.methods.firstOrNull { it.name == name && it.parameterCount == 0 }
    ?: javaClass.lineage().flatMap { it.declaredMethods.asSequence() }
        .firstOrNull { it.name == name && it.parameterCount == 0 }

private fun Any.fieldNamed(name: String) =
    javaClass.lineage().flatMap { it.declaredFields.asSequence() }.firstOrNull { it.name == name }

/** Calls a method without arguments. */
internal fun Any.call(name: String): Any? = reading(name) {
    // A public method may belong to a class that is not public.
    (method(name) ?: missing(name)).apply { trySetAccessible() }.invoke(this)
}

/** Calls a method that only some versions have; null in the others. */
internal fun Any.callIfThere(name: String): Any? = if (reading(name) { method(name) } == null) null else call(name)

/** Reads a field that has no public method. */
internal fun Any.field(name: String): Any? = reading(name) {
    (fieldNamed(name) ?: missing(name)).apply { isAccessible = true }.get(this)
}

internal fun Any.hasField(name: String): Boolean = reading(name) { fieldNamed(name) != null }

/** Calls a method whose result is needed. */
internal inline fun <reified T> Any.get(name: String): T = call(name) as? T ?: missing(name)

/** Reads a field whose value is needed. */
internal inline fun <reified T> Any.part(name: String): T = field(name) as? T ?: missing(name)

/** Calls a method that returns an `Optional`. */
internal fun Any.optional(name: String): Any? = (callIfThere(name) as java.util.Optional<*>?)?.orElse(null)

internal fun Any.missing(name: String): Nothing = refuse("this version of ${javaClass.name}, as it can't read $name")

private fun <T> Any.reading(name: String, read: () -> T): T = try {
    read()
} catch (failed: InvocationTargetException) {
    // The message of the cause may have a password.
    refuse("${javaClass.name}, as $name throws a ${failed.cause?.javaClass?.name}")
} catch (_: InaccessibleObjectException) {
    refuse("${javaClass.name}, as its module hides $name", "pass a URL, or open the package by --add-opens")
} catch (_: IllegalAccessException) {
    refuse("${javaClass.name}, as its module hides $name", "pass a URL, or open the package by --add-opens")
} catch (_: LinkageError) {
    missing(name)
}
