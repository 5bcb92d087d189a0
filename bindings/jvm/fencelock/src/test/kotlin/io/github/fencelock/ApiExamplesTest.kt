package io.github.fencelock

import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import java.io.ByteArrayOutputStream
import java.io.File
import java.io.PrintStream
import kotlin.time.Duration.Companion.seconds

/** Runs the examples in the KDoc of [Client], [Lock], [Lease] and [Leases]. */
class ApiExamplesTest {
    private suspend fun kotlinExample(client: Client) {
        client.lock("invoice-17", ttl = 30.seconds).withLock(timeout = 5.seconds) { lease ->
            println("writing with fencing token ${lease.fence}")
        }
    }

    /** Reads a source file without indentation and without the stars of its comments. */
    private fun source(path: String) =
        File("src/$path").readLines().joinToString("\n") { it.trim().removePrefix("*").trim() }

    @Test
    fun `each example works under a fencing token`() {
        val (stdout, output) = System.out to ByteArrayOutputStream()
        System.setOut(PrintStream(output, true))
        try {
            ApiExamples.client()
            Fencelock.connectBlocking("memory:").use { client ->
                ApiExamples.lock(client)
                ApiExamples.lease(client)
                ApiExamples.leases(client)
                runBlocking { kotlinExample(client) }
            }
        } finally {
            System.setOut(stdout)
        }
        val steps = Regex("(\\w+) with fencing token \\d+").findAll(output.toString()).map { it.groupValues[1] }
        assertEquals(listOf("writing", "writing", "charge", "ship", "writing", "writing"), steps.toList())
    }

    @Test
    fun `the KDoc shows the code that is tested`() {
        val tested = source("test/java/io/github/fencelock/ApiExamples.java") +
            source("test/kotlin/io/github/fencelock/ApiExamplesTest.kt")
        val codeBlock = Regex("```\\w+\n(.*?)```", RegexOption.DOT_MATCHES_ALL)
        for (name in listOf("Client", "Lock", "Lease", "Leases")) {
            val examples = codeBlock.findAll(source("main/kotlin/io/github/fencelock/$name.kt")).toList()
            assertTrue(examples.isNotEmpty(), "$name has no example")
            examples.map { it.groupValues[1] }.forEach { assertTrue(it in tested, "not tested, in $name:\n$it") }
        }
    }
}
