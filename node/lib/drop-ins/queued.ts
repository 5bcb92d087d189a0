/**
 * The server also grants a lock to a waiter whose process is stopped, for the whole TTL. So a lock with a long fixed expiry waits with
 * a short TTL, and its owner token extends it after the grant.
 */

import type { Client } from "../client.js";
import { AcquireTimeoutError, UnavailableError } from "../error.js";
import type { Lease } from "../lease.js";
import type { LockOptions } from "../options.js";
import { quoted } from "../text.js";
import { acquired, answered, type Waiting } from "./outages.js";

/** The longest TTL of a waiter, in ms. */
const QUEUED_TTL = 10_000;

/** The end of each extended lease by `performance.now()`. The lease itself knows only its short TTL. */
const ends = new WeakMap<Lease, number>();

/** Returns for how many ms a lease of {@link acquiredOne} is safe. @internal */
export function remainingOf(lease: Lease): number {
    const end = ends.get(lease);
    return end === undefined ? lease.remaining() : end - performance.now();
}

/** Acquires one lock as {@link acquired} does. The caller has to abandon a lease with a fixed expiry. @internal */
export async function acquiredOne(client: Client, name: string, terms: LockOptions, waiting: Waiting): Promise<Lease> {
    const [lock, ttl] = [client.lock(name, terms), terms.ttl ?? 0];
    if (terms.renew !== false || ttl <= QUEUED_TTL || waiting.timeout === 0) {
        return acquired(lock, name, waiting);
    }
    try {
        return await acquired(lock, name, { ...waiting, timeout: 0 });
    } catch (error) {
        if (!(error instanceof AcquireTimeoutError)) {
            throw error;
        }
    }
    const lease = await acquired(client.lock(name, { ...terms, ttl: QUEUED_TTL }), name, waiting);
    // The lock counts from before the request, less 1% for the drift of clocks.
    ends.set(lease, performance.now() + ttl * 0.99);
    try {
        if (await answered(waiting.patience, () => client.byToken(name, lease.ownerToken, ttl))) {
            return lease;
        }
        const text = `the lock ${quoted(name)} expired right after its grant; acquire it again`;
        throw new UnavailableError(text, { lock: name });
    } catch (error) {
        lease.abandon();
        throw error;
    }
}
