package io.github.fencelock

import io.github.fencelock.generated.LockOptions
import io.github.fencelock.generated.keepOptions
import java.util.concurrent.ConcurrentHashMap

/** The cache is emptied at this size, as options such as a label may differ for every lock. */
private const val MAX_SHARED = 256

/** Spring Integration's registry, the only replaced library whose callers wait, retries at this interval. */
private const val DROP_IN_POLL_INTERVAL_MS = 100.0
private val POLL_INTERVAL = "poll_interval\u0000".toByteArray()

/** A lock's options in the C library. They are freed when this object is garbage-collected. */
internal class NativeOptions(options: LockOptions) {
    val handle: Long = callUniffi { keepOptions(options) }

    init {
        val freed = handle
        cleaner.register(this) { Native.fencelock_options_free(freed) }
    }

    /** Calls a setter of the C library with the handle and an error pointer. Never use it on shared options. */
    inline fun set(setter: (Long, LongArray) -> Int): NativeOptions = apply {
        val error = LongArray(1)
        checkStatus(setter(handle, error), error)
    }
}

private data class OptionsKey(val options: LockOptions, val outage: Long?, val expiry: Long?)

private val sharedByKey = ConcurrentHashMap<OptionsKey, NativeOptions>()

/**
 * Returns options that all locks with equal arguments share, as making them takes longer than an acquire. `outage` and
 * `expiry` are the C library's options of these names, in ms.
 */
internal fun sharedOptions(options: LockOptions, outage: Long? = null, expiry: Long? = null): NativeOptions {
    val key = OptionsKey(options, outage, expiry)
    sharedByKey[key]?.let { return it }
    val made = NativeOptions(options)
    if (outage != null) made.set { handle, error -> Native.fencelock_options_set_outage_ms(handle, outage, error) }
    if (options.dropIn && outage != null) {
        made.set { handle, error ->
            Native.fencelock_options_set(handle, POLL_INTERVAL, DROP_IN_POLL_INTERVAL_MS, 0, 0, error)
        }
    }
    if (expiry != null) made.set { handle, error -> Native.fencelock_options_set_expiry_ms(handle, expiry, error) }
    if (sharedByKey.size >= MAX_SHARED) sharedByKey.clear()
    sharedByKey[key] = made
    return made
}
