package io.github.fencelock

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.delay
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeoutOrNull
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertThrows
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.io.TempDir
import java.lang.ref.WeakReference
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Path
import java.util.concurrent.CompletableFuture
import java.util.concurrent.ConcurrentLinkedQueue
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.minutes
import kotlin.time.Duration.Companion.seconds

/** Tests the Kotlin API on the file backend, which needs no server. */
class KotlinTest {
    @TempDir
    lateinit var folder: Path

    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }

    @AfterEach
    fun close() = client.close()

    private suspend fun awaitWaiters(count: Long) {
        while (client.inspect("a").waiters != count) delay(1)
    }

    @Test
    fun `a nullable string selects the URL overload of connect`() = runBlocking<Unit> {
        val (missing: String?, other: Any) = null to "memory:"
        Fencelock.connect(missing).close()
        Fencelock.connect(other).close()
    }

    @Test
    fun `minReplicas of the URL applies to a lock without that option`() {
        ServerSocket(0, 1, InetAddress.getByName("127.0.0.1")).use { silent ->
            val url = "redis://127.0.0.1:${silent.localPort}?min_replicas=1"
            Fencelock.connectBlocking(url, ClientOptions().lazy()).use {
                // `linger` excludes `minReplicas`, which shows the option without a server.
                for (lock in listOf(it.lock("a").linger(20.milliseconds), it.lock("a", linger = 20.milliseconds))) {
                    val error = assertThrows(InvalidArgumentException::class.java) { lock.tryAcquireBlocking() }
                    assertTrue("min_replicas" in error.message.orEmpty())
                }
            }
        }
    }

    @Test
    fun `a lock keeps its options while other locks replace them in the cache`() {
        fun labelOf(lock: Lock) = lock.acquireBlocking().use { client.inspectBlocking("a").holders.single().label }
        val first = client.lock("a").label("first")
        assertEquals("first", labelOf(first))
        repeat(600) { assertEquals("$it", labelOf(client.lock("a").label("$it"))) }
        System.gc()
        assertEquals("first", labelOf(first))
    }

    @Test
    fun `a loss cancels the action of the largest set, and the other locks are released`() {
        Fencelock.connectBlocking("memory:").use { memory ->
            val locks = memory.lockAll(List(10_000) { memory.lock("set-$it").ttl(5.minutes) })
            val loss = assertThrows(LockLostException::class.java) {
                runBlocking {
                    locks.withLocks {
                        memory.forceRelease("set-5000")
                        awaitCancellation()
                    }
                }
            }
            assertTrue("set-5000" in loss.message.orEmpty())
            locks.tryAcquireBlocking().get().close()
        }
    }

    @Test
    fun `combining locks does not change other locks with the same options`() = runBlocking<Unit> {
        client.lockAll(client.lock("a"), client.lock("b")).withLocks {}
        client.lock("a").withLock { assertTrue(client.inspect("b").holders.isEmpty()) }
    }

    @Test
    fun `coroutines acquire in the order of their calls`() = runBlocking {
        val order = ConcurrentLinkedQueue<Int>()
        client.lock("a", ttl = 5.minutes).withLock {
            for (number in 0 until 50) {
                launch { client.lock("a").withLock { order += number } }
                awaitWaiters(number + 1L)
            }
        }
        while (order.size < 50) delay(1)
        assertEquals((0 until 50).toList(), order.toList())
    }

    @Test
    fun `a cancelled waiter leaves the queue, and a cancelled holder releases the lock`() = runBlocking {
        val holder = launch(start = CoroutineStart.UNDISPATCHED) {
            client.lock("a", ttl = 5.minutes).withLock { awaitCancellation() }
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
    fun `a coroutine that runs after its lease has ended goes on waiting`() = runBlocking {
        val first = client.lock("a").acquire()
        val late = async { client.lock("a", ttl = 1.seconds, renew = false).acquire(5.minutes) }
        awaitWaiters(1)
        // These calls block the only thread of the coroutines, from before the waiter's grant until its lease has ended.
        first.releaseBlocking()
        val second = client.lock("a").acquireBlocking()
        second.releaseBlocking()
        assertTrue(late.await().fence > second.fence, "[broken promise] acquire has returned a lease that had ended")
    }

    @Test
    fun `withLock cancels its action when the lease is lost`() {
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
    fun `withLock propagates an exception of its action`() = runBlocking {
        val thrown = runCatching { client.lock("a", ttl = 5.minutes).withLock { error("no paper") } }
        assertEquals("no paper", thrown.exceptionOrNull()?.message)
        assertEquals(7, client.lock("a").withLock { 7 })
    }

    @Test
    fun `a lone surrogate is refused, as it would name another lock`() {
        for (call in listOf({ client.lock("a\uD800") }, { client.lock("a").label("\uD800").tryAcquireBlocking() })) {
            val refused = assertThrows(InvalidArgumentException::class.java) { call() }
            assertTrue("surrogate" in refused.message!!)
        }
    }

    @Test
    fun `a forgotten lease outlasts its TTL, also if its client is forgotten`() {
        fun forget(): WeakReference<Lease> {
            val own = Fencelock.connectBlocking("file:${folder.resolve("locks")}")
            return WeakReference(own.lock("a", ttl = 3.seconds).acquireBlocking())
        }
        val lease = forget()
        while (lease.get() != null) System.gc()
        repeat(5) {
            System.gc()
            assertThrows(AcquireTimeoutException::class.java) { runBlocking { client.lock("a").acquire(1.seconds) } }
        }
    }

    @Test
    fun `the documentation's example works`() {
        Class.forName("InvoiceKt").getMethod("main").invoke(null)
    }

    @Test
    fun `a virtual thread runs blocking native calls on another thread`() {
        assertTrue(mayBlock())
        val may = CompletableFuture<Boolean>()
        val where = CompletableFuture<String>()
        Thread.startVirtualThread {
            may.complete(mayBlock())
            where.complete(callBlocking { Thread.currentThread().name })
        }
        assertEquals(false, may.join())
        assertEquals("fencelock-callback", where.join())
    }

    @Test
    fun `an abandoned lock stays taken for the requested time`() = runBlocking {
        client.lock("a").acquire().abandon(java.time.Duration.ofMinutes(5))
        val holder = client.inspect("a").holders.single()
        assertTrue(holder.remaining.orElseThrow() > java.time.Duration.ofMinutes(4))
    }
}
