package io.github.fencelock.shedlock

import java.io.File
import java.nio.file.Path

/** A private server on a Unix socket. */
internal class Redis(folder: Path) : AutoCloseable {
    private val socket = folder.resolve("s").toString()
    private val server = ProcessBuilder("redis-server", "--port", "0", "--unixsocket", socket, "--dir", "$folder")
        .redirectErrorStream(true).redirectOutput(folder.resolve("log").toFile()).start()
    val url = "unix://$socket"

    init {
        while (cli("ping") != "PONG") {
            check(server.isAlive) { "redis-server has exited: ${folder.resolve("log").toFile().readText()}" }
            Thread.sleep(10)
        }
        // With this script, clients take the server for one whose first recovery pause is over.
        cli("script", "load", File("../../../core/src/protocol/redis/lua/pause.lua").readText())
    }

    private fun startCli(vararg words: String): Process =
        ProcessBuilder("redis-cli", "-s", socket, *words).redirectErrorStream(true).start()

    fun cli(vararg words: String): String = startCli(*words).inputReader().readText().trim()

    /** Counts the commands with this text that clients send during an action. A script counts as one. */
    fun countCommands(text: String, action: () -> Unit): Int {
        val monitor = startCli("monitor")
        try {
            val lines = monitor.inputReader()
            check(lines.readLine() == "OK")
            action()
            cli("echo", "the end")
            return lines.lineSequence().takeWhile { "the end" !in it }.count { text in it && " lua] " !in it }
        } finally {
            monitor.destroyForcibly()
        }
    }

    override fun close() {
        server.destroyForcibly().waitFor()
    }
}
