/** The holder of a lock, which inspections and timeouts name. */

import type { HolderParts } from "../native.js";

/** A client that holds a lock. */
export interface Holder {
    /** An ID that distinguishes this holder from others. It is not secret, and grants no access to the lock. */
    id: string;
    /** Whether the holder is a client of another library, on the same key. */
    foreign: boolean;
    /** The fencing token; `null` for a foreign holder. */
    fence: number | null;
    /** The lease's TTL in ms; `null` for a foreign holder. */
    ttl: number | null;
    /** How many ms the lease lasts without renewal; `null` if it never expires. */
    remaining: number | null;
    /** The holder's slot; 0 for a lock without slots. */
    slot: number;
    /** The holder's label; by default its host and process. */
    label: string;
}

/** @internal */
export function toHolder({ id, foreign, fence, ttl, remaining, slot, label }: HolderParts): Holder {
    const known = { fence: fence ?? null, ttl: ttl ?? null, remaining: remaining ?? null };
    return { id, foreign, ...known, slot, label };
}
