package io.github.fencelock

import ch.qos.logback.classic.Logger
import ch.qos.logback.classic.spi.ILoggingEvent
import ch.qos.logback.core.read.ListAppender
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancel
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.assertThrows
import org.slf4j.LoggerFactory
import java.time.Duration
import java.util.UUID

private typealias RunJob = suspend (suspend (Lease) -> Unit) -> Boolean

/** Tests the ways in which a suspending job of `once` or `every` can end early. */
class JobExitsTest {
    private val client = Fencelock.connectBlocking("memory:")
    private val name = "job-${UUID.randomUUID()}"
    private val logger = LoggerFactory.getLogger("io.github.fencelock") as Logger
    private val log = ListAppender<ILoggingEvent>().apply { start() }.also(logger::addAppender)

    @AfterEach
    fun close() {
        logger.detachAppender(log)
        client.close()
    }

    private fun checkOnceAndEvery(warningsOfEach: Int, check: suspend (RunJob) -> Unit) = runBlocking {
        val hour = Duration.ofHours(1)
        check { job -> client.once(name, "1").ttl(hour).run(job) }
        check { job -> client.every(name, hour).ttl(hour).run(job) }
        val warnings = synchronized(log) { log.list.count { name in it.message && "was cancelled" in it.message } }
        assertEquals(2 * warningsOfEach, warnings)
    }

    @Test
    fun `a labelled return counts as done`() = checkOnceAndEvery(0) { runJob ->
        assertTrue(runJob job@{ return@job })
        assertFalse(runJob {})
    }

    @Test
    fun `a timeout in the job logs a warning`() = checkOnceAndEvery(1) { runJob ->
        runBlocking { launch { runJob { withTimeout(1) { awaitCancellation() } } } }
        assertTrue(runJob {})
    }

    @Test
    fun `a cancelled job that returns logs a warning`() = checkOnceAndEvery(1) { runJob ->
        runBlocking { launch { runJob { currentCoroutineContext().cancel() } } }
        assertTrue(runJob {})
    }

    @Test
    fun `an exception and a loss are only thrown`() = checkOnceAndEvery(0) { runJob ->
        assertThrows<IllegalStateException> { runJob { error("no paper") } }
        assertThrows<LockLostException> {
            runJob {
                listOf(name, "$name@1").forEach { lock -> client.forceRelease(lock) }
                awaitCancellation()
            }
        }
    }
}
