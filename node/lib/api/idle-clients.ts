/**
 * Limits the connections of the fencelock clients that are made from the settings of Redis clients. A program may make a Redis
 * client for each request, with its tenant's prefix or login. It can close that Redis client, but not fencelock's, so idle ones
 * are disconnected here.
 */

import { setTimeout } from "../base/globals.js";

/**
 * How many idle clients stay connected although no open Redis client uses them. 16 allows for one Redis client that moves among
 * all of Redis's default databases.
 */
const MAX_IDLE_CLIENTS = 16;
/** How often idle clients are looked for, in ms, while too many are connected. */
const SWEEP_INTERVAL_MS = 1000;

/** The clients that may have a connection. */
const connected = new Set<Usage>();
let lastUse = 0;
let isSweepScheduled = false;

/** Counts the calls and leases of one client, which is disconnected only while it has none. @internal */
export class Usage {
    #count = 0;
    /** The sequence number of this client's latest use. The least recently used clients are disconnected first. */
    #usedAt = 0;
    readonly #isWanted: () => boolean;
    readonly #disconnect: () => void;

    /** @param isWanted Whether an open Redis client still uses this client for its locks. */
    constructor(isWanted: () => boolean, disconnect: () => void) {
        this.#isWanted = isWanted;
        this.#disconnect = disconnect;
    }

    begin(): void {
        this.#count += 1;
        this.#usedAt = ++lastUse;
        if (!connected.has(this)) {
            connected.add(this);
            Usage.#sweep();
        }
    }

    end(): void {
        this.#count -= 1;
    }

    /** Counts some work as a use until it settles. */
    async during<T>(work: () => Promise<T>): Promise<T> {
        this.begin();
        try {
            return await work();
        } finally {
            this.end();
        }
    }

    static #sweep(): void {
        const idle = [...connected].filter((usage) => usage.#count === 0 && !usage.#isWanted());
        for (const usage of idle.sort((one, other) => other.#usedAt - one.#usedAt).slice(MAX_IDLE_CLIENTS)) {
            connected.delete(usage);
            usage.#disconnect();
        }
        if (connected.size > MAX_IDLE_CLIENTS && !isSweepScheduled) {
            isSweepScheduled = true;
            setTimeout(() => {
                isSweepScheduled = false;
                Usage.#sweep();
            }, SWEEP_INTERVAL_MS).unref?.();
        }
    }
}
