/** Acquires resources with the settings of redlock, for the drop-ins of its versions 4 and 5. */

import { isUtf8 } from "node:buffer";
import type { Client } from "../client.js";
import { FencelockError, InvalidArgumentError, UnsupportedError } from "../error.js";
import type { Lease } from "../lease.js";
import type { LockOptions } from "../options.js";
import { ENDLESS, levelled } from "./common.js";
import { acquired } from "./outages.js";
import { acquiredOne, remainingOf } from "./queued.js";

/** @internal */
export interface Timing {
    readonly driftFactor: number;
    readonly retryCount: number;
    readonly retryDelay: number;
    readonly retryJitter: number;
}

/** @internal */
export const DEFAULTS = { driftFactor: 0.01, retryCount: 10, retryDelay: 200, retryJitter: 100 };

/** Returns the defaults, each replaced by the given setting if that is a number. @internal */
export function withNumbers<T extends object>(defaults: T, given: object | null | undefined): T {
    const numbers = Object.entries(given ?? {}).filter(
        ([name, value]) => name in defaults && typeof value === "number",
    );
    return { ...defaults, ...Object.fromEntries(numbers) };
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

/** Returns the names of the locks. redlock allows a resource twice. @internal */
export function namesOf(resources: string | readonly string[]): string[] {
    return [...new Set([resources].flat().map(nameOf))];
}

/** ioredis makes a text of any key, such as a number or an ID object. */
function nameOf(resource: unknown): string {
    if (resource === undefined || resource === null || (Buffer.isBuffer(resource) && !isUtf8(resource))) {
        throw new InvalidArgumentError("a resource is missing or is not UTF-8; give a text or a number for each");
    }
    return String(resource);
}

/** Returns the mean of redlock's pauses in ms. Each is the delay plus or minus the jitter at most, but never negative. */
function pauseOf({ retryDelay, retryJitter }: Timing): number {
    const jitter = Math.abs(retryJitter);
    const longest = Math.max(retryDelay + jitter, 0);
    // A timer takes 1 ms at least.
    return Math.max((retryDelay >= jitter ? retryDelay : longest ** 2 / (4 * jitter)) || 0, 1);
}

/** Acquires all resources, and waits in their queues for as long as redlock would retry. @internal */
export async function acquireAll(
    client: Client,
    names: string[],
    options: LockOptions,
    timing: Timing,
    patience: number,
): Promise<Lease[]> {
    const { retryCount } = timing;
    const timeout = retryCount === -1 ? ENDLESS : Math.min(Math.max(retryCount * pauseOf(timing), 0), ENDLESS);
    const [first] = names;
    if (first === undefined) {
        return [];
    }
    if (names.length === 1) {
        return [await acquiredOne(client, first, options, { timeout, patience })];
    }
    const locks = names.map((name) => client.lock(name, options));
    return levelled(await acquired(client.lockAll(locks), names.join(", "), { timeout, patience }), options);
}

/** Returns how many attempts redlock would have made in the wait for these leases, or in a wait without success. @internal */
export function attemptsOf(timing: Timing, leases?: readonly Lease[]): number {
    const most = timing.retryCount >= 0 ? timing.retryCount : Number.POSITIVE_INFINITY;
    const waited = leases === undefined ? ENDLESS : Math.max(0, ...leases.map((lease) => lease.waited));
    return 1 + Math.min(most, Math.ceil(waited / pauseOf(timing)));
}

/** Returns the time by `Date.now()` until which a lock is safe that is granted from now on. @internal */
export function expirationOf(duration: number, { driftFactor }: Timing, leases: readonly Lease[] = []): number {
    const safe = duration - Math.round(driftFactor * duration) - 2;
    return Date.now() + Math.floor(Math.min(safe, ...leases.map(remainingOf)));
}

/** Closes a client of any library. @internal */
export function quitClient(client: object): Promise<unknown> {
    const { quit, close } = client as Partial<Record<"quit" | "close", () => unknown>>;
    return Promise.resolve((quit ?? close)?.call(client));
}
