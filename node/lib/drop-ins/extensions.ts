/** Extends the locks of redlock 4 and 5, so that a lock's `expiration` is never later than the expiry of its keys. */

import { type Client, TokenAction } from "../api/client.js";
import { actByTokens, checkExpiry } from "./common.js";
import { DEFAULTS, expirationOf, type Timing } from "./resources.js";

/** What redlock subtracts from each duration for the precision of Redis's expiry, in ms. */
const EXPIRY_PRECISION_MS = 2;

/** One call of `extend`. Times are in ms. @internal */
export interface Extension {
    readonly client: Client;
    readonly duration: number;
    readonly timing: Timing;
    /** How long the request is retried while the server is unreachable. */
    readonly outage: number;
    /** Aborts when the Redis client is closed. */
    readonly closed: AbortSignal | undefined;
    /** How the new expiry is applied. The default, `SET`, may shorten the lock; `AT_LEAST` never does. */
    readonly action?: TokenAction;
}

interface Expiring {
    expiration: number;
}

/**
 * For each lock, by its `value`: an upper limit for the expiration that each running extension will return. The server runs
 * extensions in the order of their calls, so a later, shorter one lowers the limits of the earlier ones.
 */
const running = new Map<string, Set<Expiring>>();

/**
 * Sets the expiry of all resources. As in redlock, none keeps the new expiry if one is lost.
 *
 * A shorter expiry lowers the lock's `expiration` before the request, as the server may apply it although the call fails.
 *
 * @returns The new expiration, by `Date.now()`; `false` if a resource is not held.
 * @internal
 */
export async function extendAll(
    lock: Expiring & { readonly value: string },
    names: string[],
    { client, duration, timing, outage, closed, action = TokenAction.SET }: Extension,
): Promise<number | false> {
    checkExpiry(duration);
    closed?.throwIfAborted();
    const { value } = lock;
    const start = Date.now();
    const results = running.get(value) ?? new Set();
    if (action === TokenAction.SET) {
        const shortest = duration * (1 - DEFAULTS.driftFactor) - EXPIRY_PRECISION_MS;
        const earliest = expirationOf(start, shortest, duration, timing);
        for (const earlier of [lock, ...results]) {
            earlier.expiration = Math.min(earlier.expiration, earliest);
        }
    }
    const result = { expiration: Number.POSITIVE_INFINITY };
    running.set(value, results.add(result));
    try {
        const { count, valid } = await actByTokens(client, names, value, action, outage, duration);
        if (count < names.length) {
            lock.expiration = 0;
            return false;
        }
        return Math.min(result.expiration, expirationOf(start, valid, duration, timing));
    } finally {
        results.delete(result);
        if (results.size === 0) {
            running.delete(value);
        }
    }
}
