package io.github.fencelock

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeoutOrNull
import kotlinx.coroutines.yield
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertThrows
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.condition.EnabledForJreRange
import org.junit.jupiter.api.condition.JRE
import org.junit.jupiter.api.io.TempDir
import java.nio.file.Path
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentLinkedQueue
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.seconds

/** What Kotlin's users write. */
class KotlinTest {
    @TempDir
    lateinit var folder: Path

    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }

    @AfterEach
    fun close() = client.close()

    private suspend fun awaitWaiters(count: Long) {
        while (client.inspect("a").waiters != count) yield()
    }

    @Test
    fun `a text that may be null is still a URL beside the overload for other clients`() = runBlocking<Unit> {
        val (missing: String?, other: Any) = null to "memory:"
        Fencelock.connect(missing).close()
        Fencelock.connect(other).close()
    }

    @Test
    fun `coroutines take turns in the order they came`() = runBlocking {
        val order = ConcurrentLinkedQueue<Int>()
        client.lock("a", ttl = 10.seconds).withLock {
            for (number in 0 until 50) {
                launch { client.lock("a").withLock { order += number } }
                awaitWaiters(number + 1L)
            }
        }
        while (order.size < 50) yield()
        assertEquals((0 until 50).toList(), order.toList())
    }

    @Test
    fun `a cancelled coroutine leaves the line, and one that has the lock gives it back`() = runBlocking {
        val holder = launch(start = CoroutineStart.UNDISPATCHED) {
            client.lock("a").withLock { awaitCancellation() }
        }
        val waiter = launch { client.lock("a").acquire() }
        awaitWaiters(1)
        waiter.cancelAndJoin()
        awaitWaiters(0)
        assertNull(client.lock("a").tryAcquire())
        assertNull(withTimeoutOrNull(50.milliseconds) { client.lock("a").acquire() })
        holder.cancelAndJoin()
        client.lock("a").acquire().release()
    }

    @Test
    fun `what runs under a lock is cancelled when that is lost`() {
        val lost = assertThrows(LockLostException::class.java) {
            runBlocking {
                client.lock("a").withLock {
                    assertTrue(client.forceRelease("a"))
                    it.runCatching { renew() }
                    awaitCancellation()
                }
            }
        }
        assertEquals(LossReason.REFUSED, lost.reason)
    }

    @Test
    fun `an error of what runs under a lock is passed on`() = runBlocking {
        val thrown = runCatching { client.lock("a").withLock { error("no paper") } }
        assertEquals("no paper", thrown.exceptionOrNull()?.message)
        assertEquals(7, client.lock("a").withLock { 7 })
    }

    @Test
    fun `half a character is refused, as it would name another lock`() {
        for (call in listOf({ client.lock("a\uD800") }, { client.lock("a").label("\uD800").tryAcquireBlocking() })) {
            val refused = assertThrows(InvalidArgumentException::class.java) { call() }
            assertTrue("surrogate" in refused.message!!)
        }
    }

    @Test
    fun `a forgotten lease lapses`() = runBlocking {
        suspend fun forget() = client.lock("a", ttl = 200.milliseconds).acquire().fence
        val fence = forget()
        val next = client.lock("a")
        var lease = next.tryAcquire()
        while (lease == null) {
            System.gc()
            lease = next.tryAcquire()
        }
        assertTrue(lease.fence > fence)
        lease.release()
    }

    @Test
    fun `the documentation's example works`() {
        Class.forName("InvoiceKt").getMethod("main").invoke(null)
    }

    @Test
    @EnabledForJreRange(min = JRE.JAVA_21, disabledReason = "make test-all runs this on Java 25")
    fun `a virtual thread leaves what waits for the server to others`() {
        assertTrue(mayBlock())
        val begin = Thread::class.java.getMethod("startVirtualThread", Runnable::class.java)
        val may = CompletableFuture<Boolean>()
        val where = CompletableFuture<String>()
        begin.invoke(
            null,
            Runnable {
                may.complete(mayBlock())
                where.complete(blocking { Thread.currentThread().name })
            },
        )
        assertEquals(false, may.join())
        assertEquals("fencelock-callback", where.join())
    }

    @Test
    fun `an abandoned lock stays taken for as long as was asked`() = runBlocking {
        client.lock("a").acquire().abandon(java.time.Duration.ofMinutes(5))
        val holder = client.inspect("a").holders.single()
        assertTrue(holder.remaining.orElseThrow() > java.time.Duration.ofMinutes(4))
    }
}
