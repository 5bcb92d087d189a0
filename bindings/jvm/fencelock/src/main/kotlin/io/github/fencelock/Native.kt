package io.github.fencelock

import com.sun.jna.Callback
import com.sun.jna.Platform
import com.sun.jna.Pointer
import kotlinx.coroutines.DelicateCoroutinesApi
import kotlinx.coroutines.GlobalScope
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.future.future
import java.io.File
import java.io.IOException
import java.util.concurrent.CompletableFuture
import java.util.concurrent.CompletionException

/** The native library's name in the jar. JNA has one folder for glibc and musl, so their libraries differ in name. */
private val library = if (usesMusl()) "fencelock_uniffi_musl" else "fencelock_uniffi"

/** The timeout that the C library treats as no limit. */
internal const val FOREVER = -1L

/** Stands for the timeout of a try. Unlike a timeout of 0, a try sends no request for the holder's name. */
internal const val TRY = -2L

/**
 * Direct bindings of the C functions for acquire and release, as a call through uniffi takes longer than the server's
 * round trip. `include/fencelock.h` documents them. Handles are `Long`s here, and out-parameters are arrays.
 */
@Suppress("FunctionName", "ktlint:standard:function-naming")
internal object Native {
    init {
        com.sun.jna.Native.register(Native::class.java, library)
    }

    external fun fencelock_acquire_or_begin(
        client: Long,
        name: ByteArray,
        nameLength: Long,
        timeout: Long,
        options: Long,
        mayBlock: Int,
        call: Long,
        outcome: LongArray,
        error: LongArray,
    ): Int

    external fun fencelock_try_acquire_or_begin(
        client: Long,
        name: ByteArray,
        nameLength: Long,
        options: Long,
        mayBlock: Int,
        call: Long,
        outcome: LongArray,
        error: LongArray,
    ): Int

    external fun fencelock_accept_or_resume(lease: Long, call: Long, cancel: LongArray, error: LongArray): Int

    external fun fencelock_release_or_begin(
        lease: Long,
        mayBlock: Int,
        call: Long,
        done: IntArray,
        error: LongArray,
    ): Int

    external fun fencelock_leave_or_begin(
        lease: Long,
        mayBlock: Int,
        call: Long,
        done: IntArray,
        error: LongArray,
    ): Int

    /**
     * Starts a release. `isScopeEnd` is true for `close` and the end of `withLock`, which don't wait for the server if
     * the lock has `confirmRelease` off.
     */
    fun releaseOrBegin(
        lease: Long,
        mayBlock: Boolean,
        isScopeEnd: Boolean,
        call: Long,
        done: IntArray,
        error: LongArray,
    ): Int {
        val blocks = if (mayBlock) 1 else 0
        if (isScopeEnd) return fencelock_leave_or_begin(lease, blocks, call, done, error)
        return fencelock_release_or_begin(lease, blocks, call, done, error)
    }

    external fun fencelock_lease_join(leases: LongArray, count: Long, set: LongArray, error: LongArray): Int

    external fun fencelock_lease_watch_each(lease: Long, call: Long, error: LongArray): Int

    external fun fencelock_lease_replicas(lease: Long, replicas: IntArray, error: LongArray?): Int

    external fun fencelock_lease_slot(lease: Long, slot: IntArray, error: LongArray?): Int

    external fun fencelock_lease_waited_us(lease: Long, waited: LongArray, error: LongArray?): Int

    external fun fencelock_lease_next(lease: Long, next: LongArray, error: LongArray?): Int

    external fun fencelock_lease_fence(lease: Long, fence: LongArray, error: LongArray?): Int

    external fun fencelock_lease_is_done(lease: Long, done: IntArray, error: LongArray?): Int

    external fun fencelock_lease_mark_done(lease: Long, error: LongArray): Int

    external fun fencelock_lease_is_held(lease: Long, held: IntArray, error: LongArray?): Int

    external fun fencelock_lease_remaining_ms(lease: Long, remaining: LongArray, error: LongArray?): Int

    external fun fencelock_lease_lost_reason(lease: Long, reason: IntArray, error: LongArray?): Int

    external fun fencelock_lease_check(lease: Long, error: LongArray): Int

    external fun fencelock_lease_renew(lease: Long, error: LongArray): Int

    external fun fencelock_lease_watch(lease: Long, call: Long, error: LongArray?): Int

    external fun fencelock_lease_abandon(lease: Long, error: LongArray?): Int

    external fun fencelock_lease_forget(lease: Long, error: LongArray?): Int

    external fun fencelock_lease_abandon_for(lease: Long, keep: Long, error: LongArray): Int

    external fun fencelock_lease_owner_token(lease: Long, token: ByteArray, error: LongArray): Int

    external fun fencelock_token_action(
        client: Long,
        name: ByteArray,
        nameLength: Long,
        token: ByteArray,
        tokenLength: Long,
        action: Int,
        time: Long,
        outage: Long,
        wasHeld: IntArray,
        valid: LongArray,
        error: LongArray,
    ): Int

    external fun fencelock_lease_free(lease: Long): Int

    external fun fencelock_cancel_fire(cancel: Long, error: LongArray?): Int

    external fun fencelock_cancel_free(cancel: Long): Int

    external fun fencelock_error_free(error: Long): Int

    external fun fencelock_options_add_lock(
        options: Long,
        client: Long,
        name: ByteArray,
        nameLength: Long,
        other: Long,
        error: LongArray,
    ): Int

    external fun fencelock_options_set_once(
        options: Long,
        tick: ByteArray,
        tickLength: Long,
        keep: Long,
        error: LongArray,
    ): Int

    external fun fencelock_options_set_every_ms(options: Long, period: Long, error: LongArray): Int

    external fun fencelock_options_set_expiry_ms(options: Long, expiry: Long, error: LongArray): Int

    external fun fencelock_options_set_outage_ms(options: Long, outage: Long, error: LongArray): Int

    external fun fencelock_options_set(
        options: Long,
        name: ByteArray,
        number: Double,
        text: Long,
        textLength: Long,
        error: LongArray,
    ): Int

    external fun fencelock_options_free(options: Long): Int

    external fun fencelock_client_free(client: Long): Int

    external fun fencelock_wait_event(client: Long, timeout: Long, outcome: LongArray, error: LongArray): Int

    external fun fencelock_set_log_records(level: Int, callback: LogCallback?, userdata: Long, error: LongArray): Int

    external fun fencelock_buffer_data(buffer: Long, data: LongArray, size: LongArray, error: LongArray): Int

    external fun fencelock_buffer_free(buffer: Long): Int

    external fun fencelock_begin_detach(lease: Long, keep: Long, call: Long, text: LongArray, error: LongArray): Int

    external fun fencelock_options_set_adopt(options: Long, text: ByteArray, textLength: Long, error: LongArray): Int

    external fun fencelock_client_options_new(options: LongArray, error: LongArray): Int

    external fun fencelock_client_options_free(options: Long): Int

    external fun fencelock_client_options_set_credentials(
        options: Long,
        callback: CredentialsCallback,
        userdata: Long,
        destroy: DestroyCallback,
        error: LongArray,
    ): Int

    external fun fencelock_credentials_set(
        request: Long,
        user: ByteArray,
        userLength: Long,
        password: ByteArray,
        passwordLength: Long,
        error: LongArray?,
    ): Int

    external fun fencelock_credentials_fail(request: Long, reason: ByteArray, length: Long, error: LongArray?): Int

    external fun fencelock_fenced_source(): Pointer

    external fun fencelock_fenced_sha1(): Pointer

    external fun fencelock_fenced_call_packed(
        lease: Long,
        name: ByteArray?,
        nameLength: Long,
        fence: Long,
        mark: ByteArray?,
        markLength: Long,
        commands: ByteArray,
        commandsLength: Long,
        call: ByteArray,
        callCapacity: Long,
        callLength: LongArray,
        error: LongArray,
    ): Int

    external fun fencelock_fenced_check(
        lease: Long,
        name: ByteArray?,
        nameLength: Long,
        status: Long,
        failure: ByteArray?,
        failureLength: Long,
        error: LongArray,
    ): Int

    external fun fencelock_lease_fenced_file(lease: Long, path: ByteArray, file: LongArray, error: LongArray): Int

    external fun fencelock_fenced_file_open(path: ByteArray, fence: Long, file: LongArray, error: LongArray): Int

    external fun fencelock_fenced_file_read(file: Long, content: LongArray, error: LongArray): Int

    external fun fencelock_fenced_file_replace(file: Long, content: ByteArray, length: Long, error: LongArray): Int

    external fun fencelock_fenced_file_free(file: Long): Int
}

/** Copies the bytes of a `fencelock_buffer`, and frees it. */
internal fun takeBuffer(buffer: Long): ByteArray = try {
    val (data, size, error) = Triple(LongArray(1), LongArray(1), LongArray(1))
    checkStatus(Native.fencelock_buffer_data(buffer, data, size, error), error)
    Pointer(data[0]).getByteArray(0, Math.toIntExact(size[0]))
} finally {
    Native.fencelock_buffer_free(buffer)
}

/**
 * Whether this thread may wait for the server in a native function. A virtual thread would block its carrier there, and
 * all virtual threads of the program share a few carriers.
 */
internal fun mayBlock(): Boolean = !Thread.currentThread().isVirtual

/** Runs a native function that waits for the server. A virtual thread hands it to a platform thread. */
internal fun <T> callBlocking(call: () -> T): T {
    if (mayBlock()) return call()
    return try {
        CompletableFuture.supplyAsync(call, callbackPool).join()
    } catch (failed: CompletionException) {
        throw failed.cause?.withCallerFrames() ?: failed
    }
}

/** Runs a suspending call to its end, even on an interrupted thread, where `runBlocking` would throw at once. */
@OptIn(DelicateCoroutinesApi::class)
internal fun <T> uninterruptibly(call: suspend () -> T): T = try {
    GlobalScope.future(callbackPool.asCoroutineDispatcher()) { call() }.join()
} catch (failed: CompletionException) {
    throw failed.cause?.withCallerFrames() ?: failed
}

internal fun interface LogCallback : Callback {
    fun log(userdata: Pointer?, record: Pointer)
}

/** Chooses the native library for this machine, and fails if the jar has none. Call it before the first native function. */
internal fun checkPlatform() {
    val file = "${Platform.RESOURCE_PREFIX}/lib$library.${if (Platform.isMac()) "dylib" else "so"}"
    if (Native::class.java.classLoader.getResource(file) == null) {
        val advice = if (Platform.isWindows()) "on Windows, use WSL or a container" else BUILD_ADVICE
        throw UnsupportedException("this fencelock.jar has no native library for this machine ($file); $advice")
    }
    // uniffi's generated code reads the library's name from this property.
    System.setProperty("uniffi.component.fencelock_calls.libraryOverride", library)
    val failure = loadFailure ?: return
    val advice = "if the temporary folder is read-only or noexec, name another one: -Djna.tmpdir=/var/run/app"
    throw UnsupportedException("fencelock's native library can't be loaded ($failure); $advice")
        .apply { initCause(failure) }
}

/** Calls [checkPlatform] until it has succeeded, for functions that need no client and are called often. */
internal val loadLibrary: Unit by lazy { checkPlatform() }

/** Why the native library can't be loaded; null if it is loaded. The JVM reports the cause only once, so it is kept. */
private val loadFailure: LinkageError? by lazy {
    try {
        Class.forName(Native::class.java.name)
        null
    } catch (failure: LinkageError) {
        failure
    }
}

private const val BUILD_ADVICE = "build the jar on such a machine: mvn install in bindings/jvm"

/** Whether this process uses musl, as the mapping of musl's loader shows. */
private fun usesMusl(): Boolean = try {
    File("/proc/self/maps").useLines { lines -> lines.any { "/ld-musl-" in it } }
} catch (_: IOException) {
    false
}
