package io.github.fencelock

import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import org.junit.jupiter.api.AfterEach
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.springframework.transaction.TransactionDefinition
import org.springframework.transaction.TransactionStatus
import org.springframework.transaction.support.AbstractPlatformTransactionManager
import org.springframework.transaction.support.DefaultTransactionStatus
import org.springframework.transaction.support.TransactionTemplate
import kotlin.time.Duration.Companion.hours

/** The suspending calls inside a transaction of Spring. bindings/jvm/libraries tests with real databases. */
class TransactionsTest {
    private class Manager : AbstractPlatformTransactionManager() {
        override fun doGetTransaction() = Any()

        override fun doBegin(transaction: Any, definition: TransactionDefinition) {}

        override fun doCommit(status: DefaultTransactionStatus) {}

        override fun doRollback(status: DefaultTransactionStatus) {}
    }

    private val client = Fencelock.connectBlocking("memory:", ClientOptions().prefix("${System.nanoTime()}:"))

    @AfterEach
    fun close() = client.close()

    private fun inTransaction(work: suspend (TransactionStatus) -> Unit) =
        TransactionTemplate(Manager()).executeWithoutResult { status -> runBlocking { work(status) } }

    private fun taken() = client.listBlocking().map { it.name }

    @Test
    fun `a block keeps its lock, also if its body changes threads`() {
        inTransaction {
            val fence = client.lock("a").withLock { lease -> withContext(Dispatchers.IO) { lease.fence } }
            client.lockAll("a", "b").withLocks { leases -> assertEquals(fence, leases[0].fence) }
            client.lock("c", untilCommit = false).withLock {}
            assertEquals(listOf("a", "b"), taken())
        }
        assertEquals(emptyList<String>(), taken())
    }

    @Test
    fun `a job is done at the commit only`() {
        val job = client.every("job", 1.hours)
        inTransaction { status ->
            assertTrue(job.run {})
            assertFalse(job.run {})
            status.setRollbackOnly()
        }
        inTransaction { assertTrue(job.run {}) }
        assertFalse(job.runBlocking {})
    }
}
