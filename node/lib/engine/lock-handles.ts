/**
 * Shares the engine's lock objects among the locks of a client that have the same options. Programs create a lock for each order or
 * user, and making and collecting a native object for each would cost more than the engine's work for an acquire.
 */

import { module, native } from "#binary";
import type { NamedOption } from "../api/options.js";
import { toError, unwrap } from "../base/error.js";
import type { Client as NativeClient, Lock as NativeLock } from "../native.js";
import { port } from "./port.js";

/** How many sets of options a client remembers. */
const MAX_HANDLES = 16;

/**
 * Whether a lock with this option needs a handle of its own. A lingering lock is taken so quickly that passing its name would
 * matter. A token or a text to adopt is a secret of one lock.
 */
const needsOwnHandle = ([name]: NamedOption) => name === "linger" || name === "token" || name === "adopt";

function areEqual(some: NamedOption[], others: NamedOption[]): boolean {
    return (
        some.length === others.length &&
        some.every(([name, value], at) => name === others[at]?.[0] && value === others[at][1])
    );
}

/** The engine's lock objects of one client. @internal */
export class LockHandles {
    readonly #client: NativeClient;
    /** The shared handles, the oldest first. */
    readonly #shared: { readonly options: NamedOption[]; readonly handle: NativeLock }[] = [];

    constructor(client: NativeClient) {
        this.#client = client;
    }

    /**
     * Validates a lock, and returns a handle with its options. The handle may have another name.
     *
     * @throws {InvalidArgumentError} The name or an option can't be used.
     */
    get(name: string, options: NamedOption[]): NativeLock {
        if (module !== "native" || options.some(needsOwnHandle)) {
            return this.#create(name, options);
        }
        const found = this.#shared.find((known) => areEqual(known.options, options));
        if (found !== undefined) {
            const failure = found.handle.checkName(name);
            if (failure) {
                throw toError(failure);
            }
            return found.handle;
        }
        const handle = this.#create(name, options);
        if (this.#shared.push({ options, handle }) > MAX_HANDLES) {
            this.#shared.shift();
        }
        return handle;
    }

    /**
     * Like `get`, for locks that are only acquired together. With the native module, all names share the first one's handle,
     * and the other names are validated later, when the locks are combined.
     */
    getAll(names: readonly string[], options: NamedOption[]): NativeLock[] {
        let first: NativeLock | undefined;
        return names.map((name) => {
            if (module !== "native") {
                return this.#create(name, options);
            }
            first ??= this.get(name, options);
            return first;
        });
    }

    #create(name: string, options: NamedOption[]): NativeLock {
        return unwrap(native.Lock.describe(port, this.#client, name, options));
    }
}
