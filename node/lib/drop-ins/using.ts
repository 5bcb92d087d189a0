/**
 * Keeps the lock of redlock's `using` alive. That lock comes from `acquire`, which a subclass or a test may override. The original
 * `acquire` recognizes a `using` by its settings object, and then has the engine renew the lock if it can. A timer extends any other.
 */

import type { Lease } from "../api/lease.js";
import { clearTimeout, setTimeout } from "../base/globals.js";
import { handleOf, MAX_TIMER_MS } from "./common.js";

/** The members of a lock that the timer needs. A test double may lack both. */
interface Extensible {
    readonly expiration: number;
    extend(duration: number): Promise<this>;
}

/** The calls of `using` that are waiting for `acquire`, keyed by the settings object that they passed to it. */
const acquiring = new WeakMap<object, LockKeeper>();
/** The leases that the engine renews, keyed by their lock's `value`, so that a copy of the lock finds them too. @internal */
export const renewing = new Map<string, Lease[]>();
/** The locks that a timer extends. The engine retries such an extension until the lock expires. @internal */
export const extending = new WeakSet<object>();

/** Keeps the lock of one `using` alive. @internal */
export class LockKeeper {
    readonly #values: string[] = [];
    readonly #onLost: (cause: unknown) => void;
    #timer: NodeJS.Timeout | undefined;
    #extension: Promise<void> | undefined;
    #isStopped = false;

    constructor(onLost: (cause: unknown) => void) {
        this.#onLost = onLost;
    }

    /** Returns the keeper of the `using` that waits for an `acquire` with these settings. */
    static of(settings: object | undefined): LockKeeper | undefined {
        return settings && acquiring.get(settings);
    }

    /** Calls `acquire`, which may hand its leases to {@link keep} meanwhile. */
    async acquire<T>(settings: object, acquire: () => Promise<T>): Promise<T> {
        acquiring.set(settings, this);
        try {
            return await acquire();
        } finally {
            acquiring.delete(settings);
        }
    }

    /** Keeps leases that the engine renews. */
    keep(value: string, leases: Lease[]): void {
        this.#values.push(value);
        renewing.set(value, leases);
        handleOf(leases)?.onLost(this.#onLost);
    }

    /** Extends a lock `lead` ms before each expiration, as redlock does. */
    extend(context: { lock: Extensible; extensions: number }, duration: number, lead: number): void {
        const schedule = () => {
            const delay = context.lock?.expiration - Date.now() - lead;
            if (!this.#isStopped && !Number.isNaN(delay)) {
                this.#timer = setTimeout(begin, Math.min(Math.max(delay, 1), MAX_TIMER_MS));
            }
        };
        const extend = async () => {
            try {
                extending.add(context.lock);
                context.lock = await context.lock.extend(duration);
                context.extensions += 1;
                schedule();
            } catch (error) {
                this.#onLost(error);
            }
        };
        const begin = () => {
            this.#extension = extend();
        };
        schedule();
    }

    /** Stops the timer, and waits for its last extension. */
    async stop(): Promise<void> {
        this.#isStopped = true;
        clearTimeout(this.#timer);
        await this.#extension;
    }

    /** Abandons the leases that an overridden `release` did not release, so that they expire. */
    end(): void {
        for (const value of this.#values) {
            handleOf(renewing.get(value) ?? [])?.abandon();
            renewing.delete(value);
        }
    }
}
