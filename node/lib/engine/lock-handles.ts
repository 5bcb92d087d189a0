/**
 * Shares the engine's lock objects among the locks of a client that have the same options. Programs create a lock for each order or
 * user, and making and collecting a native object for each would cost more than the engine's work for an acquire.
 */

import { module, native } from "#binary";
import { toError, unwrap } from "../base/error.js";
import type { LockParts, Client as NativeClient, Lock as NativeLock } from "../native.js";
import { port } from "./port.js";

/** How many sets of options a client remembers. */
const MAX_HANDLES = 16;

/** Lists the values of all options. The type makes the compiler report a missing one. */
function valuesOf(parts: LockParts): unknown[] {
    const { ttl, renew, maxHold, label, group, minReplicas, shared, slots, linger, confirmRelease } = parts;
    const { expiry, token, outage, replaces, outlastOutage } = parts;
    return Object.values({
        ttl,
        expiry,
        label,
        group,
        renew,
        maxHold,
        minReplicas,
        shared,
        slots,
        linger,
        confirmRelease,
        token,
        outage,
        replaces,
        outlastOutage,
    } satisfies Record<Exclude<keyof LockParts, "adopt">, unknown>);
}

/** The engine's lock objects of one client. @internal */
export class LockHandles {
    readonly #client: NativeClient;
    /** The shared handles, the oldest first. */
    readonly #shared: { readonly values: unknown[]; readonly handle: NativeLock }[] = [];

    constructor(client: NativeClient) {
        this.#client = client;
    }

    /**
     * Validates a lock, and returns a handle with its options. The handle may have another name.
     *
     * @throws {InvalidArgumentError} The name or an option can't be used.
     */
    get(name: string, parts: LockParts): NativeLock {
        // A lingering lock is taken so quickly that passing its name would matter. A token or a text to adopt is a secret of one lock.
        if (module !== "native" || (parts.linger ?? parts.token ?? parts.adopt) !== undefined) {
            return this.#create(name, parts);
        }
        const values = valuesOf(parts);
        const found = this.#shared.find((known) => known.values.every((value, at) => value === values[at]));
        if (found !== undefined) {
            const failure = found.handle.checkName(name);
            if (failure) {
                throw toError(failure);
            }
            return found.handle;
        }
        const handle = this.#create(name, parts);
        if (this.#shared.push({ values, handle }) > MAX_HANDLES) {
            this.#shared.shift();
        }
        return handle;
    }

    #create(name: string, parts: LockParts): NativeLock {
        return unwrap(native.Lock.describe(port, this.#client, name, parts));
    }
}
