/**
 * Keeps the lock of redlock's `using`. That lock comes from `acquire`, which a subclass or a test may replace. The original `acquire`
 * knows a `using` by its settings object, and then has the engine renew the lock if it can. Any other lock is extended by a timer.
 */

import type { Lease } from "../lease.js";
import { LONGEST_DELAY } from "./common.js";

/** What a timer needs of a lock. A test's double may lack both. */
interface Extensible {
    readonly expiration: number;
    extend(duration: number): Promise<this>;
}

/** The ms between a failed extension and the next one. */
const PAUSE = 50;

/** The calls of `using` that are in their `acquire`, by the settings that they gave it. */
const acquiring = new WeakMap<object, Keeper>();
/** The leases that the engine renews, by the `value` of their lock, which also a copy of the lock has. @internal */
export const renewing = new Map<string, Lease[]>();

/** Keeps the lock of one `using`. @internal */
export class Keeper {
    readonly #values: string[] = [];
    readonly #lost: (cause: unknown) => void;
    #timer: NodeJS.Timeout | undefined;
    #extension: Promise<void> | undefined;
    #isStopped = false;

    constructor(lost: (cause: unknown) => void) {
        this.#lost = lost;
    }

    /** Returns the keeper of the `using` that waits for an `acquire` with these settings. */
    static of(settings: object | undefined): Keeper | undefined {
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
        for (const lease of leases) {
            lease.onLost(this.#lost);
        }
    }

    /** Extends a lock `lead` ms before each expiration, as redlock does. */
    extend(context: { lock: Extensible; extensions: number }, duration: number, lead: number): void {
        const plan = (delay: number) => {
            if (!this.#isStopped && !Number.isNaN(delay)) {
                this.#timer = setTimeout(begin, Math.min(Math.max(delay, 1), LONGEST_DELAY));
            }
        };
        const left = () => context.lock?.expiration - Date.now();
        const extend = async () => {
            try {
                context.lock = await context.lock.extend(duration);
                context.extensions += 1;
                plan(left() - lead);
            } catch (error) {
                left() > PAUSE ? plan(PAUSE) : this.#lost(error);
            }
        };
        const begin = () => {
            this.#extension = extend();
        };
        plan(left() - lead);
    }

    /** Stops the timer, and waits for its last extension. */
    async stop(): Promise<void> {
        this.#isStopped = true;
        clearTimeout(this.#timer);
        await this.#extension;
    }

    /** Lets the leases expire that a replaced `release` has left. */
    end(): void {
        for (const value of this.#values) {
            for (const lease of renewing.get(value) ?? []) {
                lease.abandon();
            }
            renewing.delete(value);
        }
    }
}
