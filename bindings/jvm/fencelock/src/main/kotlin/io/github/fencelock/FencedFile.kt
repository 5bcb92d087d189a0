package io.github.fencelock

import java.lang.ref.Reference
import java.nio.file.FileSystems
import java.nio.file.Path
import java.util.Optional

/**
 * A file that a holder reads and replaces as a whole, and that no late holder can change. Open it before you read.
 *
 * Once a holder has opened the file, the calls of all holders with a smaller fencing token throw a [LockLostException].
 * The lock may be on any backend, but must be exclusive. The folder `FILE.fence` keeps the greatest token: don't delete
 * it. Without permission, a call throws a [DeniedException], and for another failure of the disk a [BackendException].
 *
 * The object is thread-safe, and needs no closing. Its constructors block on the disk. In Kotlin, [open], [read] and
 * [replace] suspend, and a cancellation takes effect when the disk has finished.
 */
public class FencedFile private constructor(private val handle: Long) {
    /**
     * Opens the file under a lease, which is checked only now. The file need not exist.
     *
     * @throws LockLostException if the lease was lost, or a newer holder has opened the file
     * @throws NotHeldException if the lease was released
     * @throws InvalidArgumentException if the path is a folder, or its folder is missing
     */
    public constructor(path: Path, lease: Lease) : this(openUnderLease(path, lease))

    /** Opens the file in a process that was only told the fencing token. */
    public constructor(path: Path, fence: Long) : this(openUnderFence(path, fence))

    init {
        val freed = handle
        cleaner.register(this) { Native.fencelock_fenced_file_free(freed) }
    }

    /** Returns the file's content; null if the file does not exist. */
    @JvmSynthetic
    public suspend fun read(): ByteArray? = onIoThread { readBlocking().orElse(null) }

    /** Returns the file's content; empty if the file does not exist. */
    @JvmName("read")
    public fun readBlocking(): Optional<ByteArray> {
        val content = LongArray(1)
        callOnDisk { error -> Native.fencelock_fenced_file_read(handle, content, error) }
        return if (content[0] == 0L) Optional.empty() else Optional.of(takeBuffer(content[0]))
    }

    /** Replaces the file as [replaceBlocking]. */
    @JvmSynthetic
    public suspend fun replace(content: ByteArray): Unit = onIoThread { replaceBlocking(content) }

    /** Replaces the file with a text, in UTF-8. */
    @JvmSynthetic
    public suspend fun replace(text: String): Unit = replace(utf8(text, "the content"))

    /**
     * Replaces the file atomically, and waits for the disk. The file keeps its permissions. After an exception, the
     * file is unchanged, unless the exception [is ambiguous][FencelockException.isAmbiguous].
     */
    @JvmName("replace")
    public fun replaceBlocking(content: ByteArray): Unit =
        callOnDisk { error -> Native.fencelock_fenced_file_replace(handle, content, content.size.toLong(), error) }

    /** Replaces the file with a text, in UTF-8. */
    @JvmName("replace")
    public fun replaceBlocking(text: String): Unit = replaceBlocking(utf8(text, "the content"))

    private fun callOnDisk(call: (LongArray) -> Int) {
        val error = LongArray(1)
        val status = callBlocking { call(error) }
        // The handle must not be freed before this point.
        Reference.reachabilityFence(this)
        checkStatus(status, error)
    }

    public companion object {
        /** Opens the file under a lease as the constructor does, without blocking the coroutine's thread. */
        @JvmSynthetic
        public suspend fun open(path: Path, lease: Lease): FencedFile = onIoThread { FencedFile(path, lease) }

        /** Opens the file under a fencing token as the constructor does, without blocking the coroutine's thread. */
        @JvmSynthetic
        public suspend fun open(path: Path, fence: Long): FencedFile = onIoThread { FencedFile(path, fence) }
    }
}

private fun openUnderLease(path: Path, lease: Lease): Long = callBlocking {
    val file = LongArray(1)
    lease.callNative { handle, error -> Native.fencelock_lease_fenced_file(handle, nativePath(path), file, error) }
    file[0]
}

private fun openUnderFence(path: Path, fence: Long): Long = callBlocking {
    loadLibrary
    val (file, error) = LongArray(1) to LongArray(1)
    checkStatus(Native.fencelock_fenced_file_open(nativePath(path), fence, file, error), error)
    file[0]
}

private fun nativePath(path: Path): ByteArray = utf8(localPath(path) + '\u0000', "the path")

/** Returns a path as text for the C library, which knows only the files of the operating system. */
internal fun localPath(path: Path): String {
    if (path.fileSystem == FileSystems.getDefault()) return path.toString()
    throw InvalidArgumentException("the path is in another file system, such as a jar; give a file on a disk")
}
