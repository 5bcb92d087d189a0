/** `FencedFile`: a file that only the newest holder of a lock can replace. */

import { native } from "#binary";
import { InvalidArgumentError, unwrap } from "../base/error.js";
import type { Failure, FencedFile as Native } from "../native.js";
import { Lease } from "./lease.js";
import { checkBytes, checkFileFence, checkText } from "./options.js";

/** `Buffer`, or `Uint8Array` in a project without Node's type declarations. */
type Bytes = typeof globalThis extends { Buffer: { alloc(size: number): infer NodeBuffer } } ? NodeBuffer : Uint8Array;

/**
 * A file that a holder reads and replaces as a whole, and that no late holder can change. Once a holder has opened the file, the calls
 * of all holders with a smaller fencing token fail. The lock may be in any store, but must be exclusive.
 *
 * The calls run in Node's thread pool, and can't be cancelled. Await each before the next, or their order is unknown. There is nothing
 * to close. The folder `FILE.fence` keeps the greatest token: don't delete it.
 *
 * @example
 * ```ts
 * import { connect, FencedFile } from "fencelock";
 *
 * await using client = await connect();
 * await client.lock("greeting").using(async (lease) => {
 *     const file = await FencedFile.open("greeting.txt", lease); // before reading
 *     await file.replace("hello");
 *     console.log(String(await file.read())); // prints: hello
 * });
 * ```
 */
export class FencedFile {
    /** The file's absolute path, with all symbolic links resolved. */
    readonly path: string;

    readonly #native: Native;
    /** Weak, as an open file must not keep a lease alive that the program has dropped. */
    readonly #lease: WeakRef<Lease> | undefined;

    private constructor(handle: Native, lease?: Lease) {
        if (!(handle instanceof native.FencedFile)) {
            throw new InvalidArgumentError("a FencedFile is made by open(): await FencedFile.open(path, lease)");
        }
        this.#native = handle;
        this.#lease = lease && new WeakRef(lease);
        this.path = handle.path;
    }

    /**
     * Opens a file, which need not exist. The lease is checked only here.
     *
     * @param holder The lease, or `{ fence }` in a process that was only told the fencing token.
     * @throws {LockLostError} The lease was lost, or a holder with a greater token has opened the file.
     * @throws {NotHeldError} The lease was released.
     * @throws {InvalidArgumentError} An argument can't be used, the path is a folder, or its folder is missing.
     * @throws {UnsupportedError} The WebAssembly module is in use, as in Bun and Deno.
     * @throws {DeniedError} A permission is missing.
     * @throws {BackendError} The file system has failed in another way.
     */
    static async open(path: string, holder: Lease | { fence: number }): Promise<FencedFile> {
        checkText(path, "the path");
        if (holder instanceof Lease) {
            holder.check();
        } else {
            checkFileFence(holder);
        }
        const lease = holder instanceof Lease ? holder : undefined;
        const opened = await native.FencedFile.open(path, holder.fence, lease?.name);
        return new FencedFile(unwrapFor(lease, opened), lease);
    }

    /**
     * Returns the file's content; `null` if the file does not exist.
     *
     * @throws {LockLostError} A newer holder has opened the file.
     * @throws {DeniedError} A permission is missing.
     * @throws {BackendError} The file system has failed in another way.
     */
    async read(): Promise<Bytes | null> {
        return unwrapFor(this.#lease?.deref(), await this.#native.read()) as Bytes | null;
    }

    /**
     * Replaces the file atomically, and waits for the disk. A string is written as UTF-8. The file keeps its permissions.
     *
     * @throws The errors of {@link read}. The file is unchanged then, unless the error is `ambiguous`.
     */
    async replace(content: string | Uint8Array): Promise<void> {
        checkBytes(content, "the content");
        unwrapFor(this.#lease?.deref(), await this.#native.replace(content));
    }
}

/** As `unwrap`, for a call under this lease. */
function unwrapFor<T>(lease: Lease | undefined, result: T | Failure): T {
    try {
        return unwrap(result);
    } catch (error) {
        throw lease?.noteThrown(error) ?? error;
    }
}
