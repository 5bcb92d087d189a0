/** Acquires resources with the settings of redlock, for the drop-ins of its versions 4 and 5. */

import type { Client } from "../client.js";
import { FencelockError, InvalidArgumentError, UnsupportedError } from "../error.js";
import type { Lease } from "../lease.js";
import type { LockOptions } from "../options.js";
import { ENDLESS, levelled } from "./common.js";

/** @internal */
export interface Timing {
    readonly driftFactor: number;
    readonly retryCount: number;
    readonly retryDelay: number;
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
    return [...new Set([resources].flat())];
}

/** Acquires all resources, and waits in their queues for as long as redlock would retry. @internal */
export async function acquireAll(
    client: Client,
    names: string[],
    options: LockOptions,
    timing: Timing,
): Promise<Lease[]> {
    const { retryCount, retryDelay } = timing;
    const isEndless = retryCount === -1 || retryCount === Number.POSITIVE_INFINITY;
    const waiting = { timeout: isEndless ? ENDLESS : Math.min(Math.max(retryCount * retryDelay, 0), ENDLESS) };
    const locks = names.map((name) => client.lock(name, options));
    if (locks.length === 1 && locks[0]) {
        return [await locks[0].acquire(waiting)];
    }
    return levelled(await client.lockAll(locks).acquire(waiting), options);
}

/** Returns how many attempts redlock would have made in the wait for these leases, or in a wait without success. @internal */
export function attemptsOf({ retryCount, retryDelay }: Timing, leases?: readonly Lease[]): number {
    const most = retryCount >= 0 ? retryCount : Number.POSITIVE_INFINITY;
    const waited = leases === undefined ? ENDLESS : Math.max(...leases.map((lease) => lease.waited));
    return 1 + Math.min(most, Math.ceil(waited / Math.max(retryDelay, 1)));
}

/** Returns the time by `Date.now()` until which a lock is safe that is granted from now on. @internal */
export function expirationOf(duration: number, { driftFactor }: Timing, leases: readonly Lease[] = []): number {
    const safe = duration - Math.round(driftFactor * duration) - 2;
    return Date.now() + Math.floor(Math.min(safe, ...leases.map((lease) => lease.remaining())));
}

/** Closes a client of any library. @internal */
export function quitClient(client: object): Promise<unknown> {
    const { quit, close } = client as Partial<Record<"quit" | "close", () => unknown>>;
    return Promise.resolve((quit ?? close)?.call(client));
}
