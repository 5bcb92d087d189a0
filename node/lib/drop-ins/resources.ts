/** Acquires resources with the settings of redlock, for the drop-ins of its versions 4 and 5. */

import { isUtf8 } from "node:buffer";
import type { DropInOptions } from "../api/client.js";
import type { Lease } from "../api/lease.js";
import { FencelockError, InvalidArgumentError, UnsupportedError } from "../base/error.js";
import { UNLIMITED_WAIT_MS } from "./common.js";
import { acquireInPlace, type Wanted } from "./places.js";

/** @internal */
export interface Timing {
    readonly driftFactor: number;
    readonly retryCount: number;
    readonly retryDelay: number;
    readonly retryJitter: number;
}

/** @internal */
export const DEFAULTS = { driftFactor: 0.01, retryCount: 10, retryDelay: 200, retryJitter: 100 };

/**
 * Returns the defaults, each replaced by the given setting if that is a number. If none differs, the result is `defaults`
 * itself.
 *
 * @internal
 */
export function withNumbers<T extends object>(defaults: T, given: object | null | undefined): T {
    let settings = defaults;
    for (const name in defaults) {
        const value: unknown = (given as T | null | undefined)?.[name];
        if (value !== defaults[name] && typeof value === "number" && Object.hasOwn(given as object, name)) {
            settings = { ...settings, [name]: value };
        }
    }
    return settings;
}

/** @internal */
export function refuseScripts(...scripts: unknown[]): void {
    if (scripts.some((script) => typeof script === "function")) {
        throw new InvalidArgumentError("fencelock runs its own Lua scripts; leave the custom scripts out");
    }
}

/** Whether an error is about the lock or the server. The others are mistakes in the call, and keep their class. @internal */
export function isFailure(error: unknown): error is FencelockError {
    return (
        error instanceof FencelockError && !(error instanceof InvalidArgumentError || error instanceof UnsupportedError)
    );
}

/** Returns the lock names without duplicates, as redlock allows a resource to be listed twice. @internal */
export function namesOf(resources: string | readonly string[]): string[] {
    if (!Array.isArray(resources)) {
        return [nameOf(resources)];
    }
    // `filter` drops the holes of a sparse array.
    const names = resources.map(nameOf).filter(() => true);
    return names.length > 1 ? [...new Set(names)] : names;
}

/** Converts a resource to a string, as ioredis does with any key, such as a number or an ID object. */
function nameOf(resource: unknown): string {
    if (resource === undefined || resource === null || (Buffer.isBuffer(resource) && !isUtf8(resource))) {
        throw new InvalidArgumentError("a resource is missing or is not UTF-8; give a text or a number for each");
    }
    if (Array.isArray(resource) || resource instanceof Set || resource instanceof Map) {
        throw new InvalidArgumentError("a resource is a collection; give one flat array of names: [...names]");
    }
    return String(resource);
}

/**
 * Returns the mean of redlock's pauses between retries, in ms. Each is `retryDelay` plus a random time within ±`retryJitter`,
 * and 0 if that is negative.
 *
 * @internal
 */
export function meanPauseOf({ retryDelay, retryJitter }: Timing): number {
    const jitter = Math.abs(retryJitter);
    const longest = Math.max(retryDelay + jitter, 0);
    // A timer takes 1 ms at least.
    return Math.max((retryDelay >= jitter ? retryDelay : longest ** 2 / (4 * jitter)) || 0, 1);
}

/** Returns the value that redlock would store for a lock, if the program has overridden `_random`. @internal */
export function chosenValue(redlock: object): string | undefined {
    const { _random } = redlock as { _random?: () => unknown };
    return typeof _random === "function" ? String(_random.call(redlock)) : undefined;
}

/** Acquires all resources, and waits in their queues for as long as redlock would retry. @internal */
export function acquireAll(wanted: Wanted, names: string[], options: DropInOptions, timing: Timing): Promise<Lease[]> {
    const { client, signal } = wanted;
    const { retryCount } = timing;
    const timeout =
        retryCount === -1
            ? UNLIMITED_WAIT_MS
            : Math.min(Math.max(retryCount * meanPauseOf(timing), 0), UNLIMITED_WAIT_MS);
    const locks = client.dropInLocks(names, options);
    return acquireInPlace(wanted, async () => {
        if (locks.length > 1) {
            return await client.lockAll(locks).acquire({ timeout, signal });
        }
        return locks[0] ? [await locks[0].acquire({ timeout, signal })] : [];
    });
}

/** Returns how many attempts redlock would have made in the wait for these leases, or in a wait without success. @internal */
export function attemptsOf(timing: Timing, leases?: readonly Lease[]): number {
    const most = timing.retryCount >= 0 ? timing.retryCount : Number.POSITIVE_INFINITY;
    const waited = leases === undefined ? UNLIMITED_WAIT_MS : Math.max(0, ...leases.map((lease) => lease.waited));
    return 1 + Math.min(most, Math.ceil(waited / meanPauseOf(timing)));
}

/**
 * Returns when a lock expires, by `Date.now()`: the engine's deadline, which allows for the default drift, less the share of a
 * larger `driftFactor`.
 *
 * @param start When the request to the engine began.
 * @param safe For how many ms the engine counts the lock as held from then on.
 * @internal
 */
export function expirationOf(start: number, safe: number, duration: number, { driftFactor }: Timing): number {
    return start + Math.floor(safe - Math.max(driftFactor - DEFAULTS.driftFactor, 0) * duration);
}
