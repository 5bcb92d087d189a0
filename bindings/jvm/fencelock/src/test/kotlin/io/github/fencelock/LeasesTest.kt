package io.github.fencelock

import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.io.TempDir
import java.lang.ref.WeakReference
import java.nio.file.Path
import java.time.Duration
import java.util.concurrent.LinkedBlockingQueue
import kotlin.time.Duration.Companion.minutes

/** Tests a held set and the scopes of coroutines, as far as the scenarios of all languages can't. */
class LeasesTest {
    @TempDir
    lateinit var folder: Path

    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }
    private val locks by lazy { client.lockAll(listOf("a", "b", "c").map(::lock)) }

    @AfterEach
    fun close() = client.close()

    private fun lock(name: String) = client.lock(name, ttl = 10.minutes)

    private fun lose(lease: Lease) {
        client.forceReleaseBlocking(lease.name)
        assertThrows<LockLostException>(lease::renew)
    }

    @Test
    fun `a set answers for the leases that are left`() = runBlocking<Unit> {
        val leases = locks.acquire()
        leases[0].release()
        assertTrue(leases.isHeld && leases.remaining > Duration.ofMinutes(5))
        assertNull(leases.lostReason)
        leases.releaseAsync().join()
        assertFalse(leases.isHeld || leases[1].isHeld)
        assertTrue(client.list().isEmpty())
        assertThrows<NotHeldException>(leases::check)
        assertThrows<NotHeldException> { leases.release() }
        leases.close()
    }

    @Test
    fun `a set keeps its locks when the program changes its list`() {
        val list = mutableListOf(lock("a"), lock("b"))
        val set = client.lockAll(list)
        list.reverse()
        list += lock("late")
        set.acquireBlocking().use { assertEquals(listOf("a", "b"), it.map(Lease::name)) }
    }

    @Test
    fun `a late callback gets each loss, and closing throws only the first`() {
        val leases = locks.acquireBlocking()
        lose(leases[2])
        val names = LinkedBlockingQueue<String>()
        leases.onLostLock { _, name -> names += name }
        lose(leases[0])
        assertEquals(listOf("c", "a"), List(2) { names.take() })
        val lost = assertThrows<LockLostException>(leases::close)
        assertEquals("c" to 0, lost.lock to lost.suppressed.size)
        assertEquals(listOf(LossReason.REFUSED, null), listOf(leases[0].lostReason, leases[1].lostReason))
        assertEquals(LossReason.REFUSED, leases.lostReason)
        leases.close()
    }

    @Test
    fun `a scope reports a loss whose lease its action has closed`() = runBlocking<Unit> {
        suspend fun work(lease: Lease): Unit = lease.use {
            lose(it)
            awaitCancellation()
        }
        assertEquals("b", assertThrows<LockLostException> { locks.withLocks { work(it[1]) } }.lock)
        assertEquals("d", assertThrows<LockLostException> { lock("d").withLock { work(it) } }.lock)
    }

    @Test
    fun `a cancelled action keeps its other leases until it has ended`() = runBlocking<Unit> {
        var held = emptyList<String>()
        val lost = assertThrows<LockLostException> {
            locks.withLocks { leases ->
                try {
                    lose(leases[1])
                    awaitCancellation()
                } finally {
                    held = withContext(NonCancellable) { client.list().map { it.name } }
                }
            }
        }
        assertEquals(listOf("a", "c"), held)
        assertNull(lost.cause)
        assertTrue(client.list().isEmpty())
    }

    @Test
    fun `an action's own exception carries the loss`() = runBlocking<Unit> {
        val failure = assertThrows<IllegalStateException> {
            locks.withLocks {
                lose(it[1])
                error("no paper")
            }
        }
        assertEquals("b", (failure.suppressed.single() as LockLostException).lock)
    }

    @Test
    fun `a watched set is forgotten after its release, also lease by lease`() {
        fun watchAndEnd(end: (Leases) -> Unit) = WeakReference(locks.acquireBlocking().apply { onLost {} }.also(end))
        val sets = listOf(watchAndEnd(Leases::close), watchAndEnd { it.slice(listOf(1, 0, 2)).forEach(Lease::close) })
        while (sets.any { it.get() != null }) {
            System.gc()
            Thread.sleep(10)
        }
    }
}
