package io.github.fencelock

/**
 * Runs the release at the end of a scope, and throws only a loss. Any other exception would make the caller repeat work
 * that has succeeded.
 */
internal inline fun endScope(release: () -> Unit) {
    try {
        release()
    } catch (lost: LockLostException) {
        throw lost
    } catch (_: NotHeldException) {
        // The scope's body has released the lease itself.
    } catch (failed: FencelockException) {
        val fields = failed.lock?.let { mapOf("lock" to it) }.orEmpty()
        // The engine warns of this, and combines the warnings of an outage.
        writeLog(System.Logger.Level.DEBUG, "a scope's release failed: ${failed.message}", fields)
    }
}
