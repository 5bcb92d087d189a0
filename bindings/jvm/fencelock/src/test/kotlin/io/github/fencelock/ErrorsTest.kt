package io.github.fencelock

import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import java.time.Duration
import java.util.concurrent.CompletionException
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.minutes

/** Tests that exceptions are as useful as those of other libraries. */
class ErrorsTest {
    private val client = Fencelock.connectBlocking("memory:")
    private val lock = client.lock("taken", ttl = 5.minutes)

    @AfterEach
    fun close() = client.close()

    private fun assertShowsCaller(failure: Throwable) =
        assertTrue(failure.stackTrace.any { it.className.startsWith(javaClass.name) }, failure.stackTraceToString())

    @Test
    fun `a blocking call's exception shows its caller`() {
        val shortly = Duration.ofMillis(50)
        lock.acquireBlocking().use {
            assertShowsCaller(assertThrows<AcquireTimeoutException> { lock.acquireBlocking(shortly) })
            val both = client.lockAll(client.lock("free"), lock)
            assertShowsCaller(assertThrows<AcquireTimeoutException> { both.acquireBlocking(shortly) })
        }
        assertShowsCaller(assertThrows<InvalidArgumentException> { client.lock("").reentrant().isLocked })
    }

    @Test
    fun `a coroutine's exception shows its caller`() = runBlocking(Dispatchers.Default) {
        lock.withLock {
            assertShowsCaller(assertThrows<AcquireTimeoutException> { lock.withLock(50.milliseconds) {} })
        }
    }

    @Test
    fun `the exception of acquireAsync shows its caller`() {
        lock.acquireBlocking().use {
            val future = lock.acquireAsync(Duration.ofMillis(50))
            assertShowsCaller(assertThrows<CompletionException> { future.join() }.cause!!)
        }
    }

    @Test
    fun `a test can construct an exception`() {
        assertEquals(4, LockLostException("simulated").code)
        assertEquals("simulated", UnavailableException("simulated").message)
    }
}
