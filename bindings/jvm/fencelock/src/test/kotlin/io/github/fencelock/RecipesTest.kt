package io.github.fencelock

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.async
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.channels.Channel
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.yield
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertArrayEquals
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.io.TempDir
import java.net.InetAddress
import java.net.ServerSocket
import java.nio.file.Files
import java.nio.file.Path
import java.time.Duration
import java.util.concurrent.CompletableFuture
import kotlin.concurrent.thread
import kotlin.time.Duration.Companion.minutes

/** Tests detaching, watches, fenced files and credentials, as far as the scenarios of all languages can't. */
class RecipesTest {
    @TempDir
    lateinit var folder: Path

    private val client by lazy { Fencelock.connectBlocking("file:${folder.resolve("locks")}") }
    private val lock by lazy { client.lock("a", ttl = 10.minutes) }

    @AfterEach
    fun close() = client.close()

    @Test
    fun `withLock leaves a detached lease for its adopter`() = runBlocking<Unit> {
        val (fence, text) = lock.withLock { it.fence to it.detach(20.minutes) }
        assertNull(lock.tryAcquire())
        val adopted = client.adopt(text) { it.ttl(10.minutes).label("worker") }
        assertTrue(adopted.fence > fence)
        assertEquals("worker", client.inspect("a").holders.single().label)
        val refused = assertThrows<LockLostException> { client.adopt(text) }
        assertFalse(text in refused.message.orEmpty())
        adopted.release()
    }

    @Test
    fun `a lease that can't be detached is released by its scope`() {
        lock.acquireBlocking().use { lease ->
            assertThrows<InvalidArgumentException> { lease.detachBlocking(Duration.ZERO) }
            lease.check()
        }
        lock.shared(true).acquireBlocking(Duration.ZERO).use { assertThrows<UnsupportedException>(it::detachBlocking) }
        assertTrue(client.inspectBlocking("a").holders.isEmpty())
        assertThrows<InvalidArgumentException> { client.adoptBlocking("no lease") }
    }

    @Test
    fun `a flow reports each leader until it is cancelled`() = runBlocking<Unit> {
        val election = client.election("a").ttl(10.minutes).label("one")
        val labels = Channel<String?>(Channel.UNLIMITED)
        val watching = launch { election.watch().collect { labels.send(it?.label) } }
        assertNull(labels.receive())
        election.lead { assertEquals("one", labels.receive()) }
        assertNull(labels.receive())
        watching.cancelAndJoin()
    }

    @Test
    fun `closing the client ends a flow`() = runBlocking<Unit> {
        val watching = async(start = CoroutineStart.UNDISPATCHED) {
            assertThrows<ClosedException> { client.election("a").watch().toList() }
        }
        client.close()
        watching.await()
    }

    @Test
    fun `an interrupted watch reports the change at its next call`() {
        val election = client.election("a").ttl(10.minutes).label("one")
        val watch = election.watchBlocking()
        assertTrue(watch.next().isEmpty)
        val failure = CompletableFuture<Throwable?>()
        thread(isDaemon = true) { failure.complete(runCatching(watch::next).exceptionOrNull()) }.interrupt()
        assertTrue(failure.get() is InterruptedException)
        election.campaignBlocking().use { assertEquals("one", watch.next().get().label) }
    }

    @Test
    fun `a fenced file keeps any bytes, and refuses an older holder`() = runBlocking<Unit> {
        val (path, bytes) = folder.resolve("report") to byteArrayOf(0, -1)
        val old = lock.withLock { FencedFile.open(path, it) }
        assertNull(old.read())
        old.replace("")
        assertEquals(0, old.read()?.size)
        old.replace(bytes)
        assertArrayEquals(bytes, lock.withLock { FencedFile.open(path, it.fence).read() })
        assertEquals("a", assertThrows<LockLostException> { old.replace("late") }.lock)
        assertArrayEquals(bytes, Files.readAllBytes(path))
        assertThrows<InvalidArgumentException> { FencedFile(folder, 1) }
        assertThrows<InvalidArgumentException> { FencedFile(path, -1) }
    }

    @Test
    fun `a suspending function gives the login`() {
        ServerSocket(0, 1, InetAddress.getByName("127.0.0.1")).use { server ->
            val options = ClientOptions().lazy().connectTimeout(Duration.ofMinutes(2)).credentials {
                yield()
                Credentials("app", "token")
            }
            Fencelock.connectBlocking("redis://127.0.0.1:${server.localPort}", options).use { remote ->
                remote.lock("a").acquireAsync()
                val lines = server.accept().use { it.getInputStream().bufferedReader().lineSequence().take(7).toList() }
                assertEquals(listOf("AUTH", "app", "token"), lines.filter { it.first() !in "*$" })
            }
        }
    }
}
