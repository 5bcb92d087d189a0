/**
 * A Redis client keeps its commands while it reconnects, and doesn't hurry a slow server. So the settings of the replaced libraries
 * only limit the wait for a taken lock. These functions give the server a time of its own.
 */

import { setTimeout as pause } from "node:timers/promises";
import { reasonOf } from "../abort.js";
import type { Client } from "../client.js";
import { AcquireTimeoutError, UnavailableError } from "../error.js";
import type { Lease } from "../lease.js";
import { isRedisClient } from "../redis-clients.js";
import { quoted } from "../text.js";
import type { AnyClient } from "./clients.js";
import { byTokens, releaseAll } from "./common.js";

/** How many ms of an outage a call outlasts, as an acquire without a timeout does. */
const PATIENCE = 30_000;
/** The ms between two requests to a server that is away. */
const PAUSE = 100;
/** A wait of fewer ms could end before the first answer, for which a server has this long. */
const SHORT_WAIT = 5000;

/** Returns how many ms of an outage a call outlasts: none for a client that doesn't keep its commands. @internal */
export function patienceOf(given: AnyClient): number {
    const { options } = Object(given) as { options?: Record<string, unknown> };
    const failsAtOnce =
        options?.enableOfflineQueue === false ||
        options?.enable_offline_queue === false ||
        options?.disableOfflineQueue === true;
    return isRedisClient(given) && !failsAtOnce ? PATIENCE : 0;
}

/** Repeats a request until the server answers, or `patience` ms are over. @internal */
export async function answered<T>(patience: number, request: () => Promise<T>): Promise<T> {
    const end = performance.now() + patience;
    for (;;) {
        try {
            return await request();
        } catch (error) {
            if (!(error instanceof UnavailableError) || performance.now() >= end) {
                throw error;
            }
        }
        await pause(PAUSE);
    }
}

/** @internal */
export interface Waiting {
    /** The longest wait for a taken lock, in ms. */
    readonly timeout: number;
    readonly patience: number;
    readonly signal?: AbortSignal | undefined;
}

/** One lock, or several. */
interface Wanted<T> {
    acquire(options: { timeout: number; signal: AbortSignal | undefined }): Promise<T>;
    tryAcquire(): Promise<T | null>;
}

/** Acquires as `Lock.acquire` does, but the timeout doesn't end the wait for the server. @internal */
export async function acquired<T>(wanted: Wanted<T>, name: string, { timeout, patience, signal }: Waiting): Promise<T> {
    const attempt = () => (signal?.aborted ? Promise.reject(reasonOf(signal)) : wanted.tryAcquire());
    const first = timeout < SHORT_WAIT ? await answered(patience, attempt) : null;
    if (first !== null) {
        return first;
    }
    if (timeout !== 0) {
        try {
            return await wanted.acquire({ timeout, signal });
        } catch (error) {
            if (!(error instanceof UnavailableError)) {
                throw error;
            }
        }
        // The server was late or away at the end of the wait, so one more attempt decides.
        const last = await answered(patience, attempt);
        if (last !== null) {
            return last;
        }
    }
    throw new AcquireTimeoutError(`another client holds the lock ${quoted(name)}`, { lock: name });
}

/** Releases leases as {@link releaseAll} does, but outlasts an outage. @internal */
export async function released(
    client: Client,
    leases: readonly Lease[],
    tokens: string,
    patience: number,
): Promise<number> {
    const held = leases.filter((lease) => lease.isHeld()).length;
    try {
        return await releaseAll(leases);
    } catch (error) {
        if (!(error instanceof UnavailableError) || patience === 0) {
            throw error;
        }
    }
    // The engine repeats the release too, and may be first. So this answer only shows that the lock is free.
    const names = leases.map((lease) => lease.name);
    await answered(patience, () => byTokens(client, names, tokens));
    return held;
}
