/**
 * What the drop-ins share. Their locks with a fixed expiry are abandoned leases, which the owner token renews and releases. So such a
 * lock outlasts its object and its process, and expires without a warning.
 */

import type { Client } from "../client.js";
import { LockLostError, UnsupportedError } from "../error.js";
import type { Lease } from "../lease.js";
import type { LockOptions } from "../options.js";

/** The timeout in ms of a wait without limit. Unlike no timeout, it also lasts through an outage. @internal */
export const ENDLESS = 365 * 86_400_000;

const SHORTEST_TTL = 50;
const LONGEST_RENEWED_TTL = 3_600_000;

/** Returns the options of a lock that the engine renews. Its TTL only says how long a crashed holder blocks others. @internal */
export function renewed(ttl: number): LockOptions {
    return { ttl: Math.min(atLeastShortest(ttl), LONGEST_RENEWED_TTL) };
}

/** Returns the options of a lock with a fixed expiry. @internal */
export function expiring(client: Client, ttl: number): LockOptions {
    if (client.server.startsWith("zookeeper")) {
        throw new UnsupportedError(
            "ZooKeeper has no locks with a fixed expiry; use a lock that is renewed, or another server",
        );
    }
    return { ttl: atLeastShortest(ttl), renew: false };
}

/** A time that is not positive stays as it is, so that the engine refuses it. */
function atLeastShortest(ttl: number): number {
    return ttl > 0 ? Math.max(ttl, SHORTEST_TTL) : ttl;
}

/** Gives leases with a fixed expiry their full TTL again, as some of them have aged during the wait for the others. @internal */
export async function levelled(leases: Lease[], { renew }: LockOptions): Promise<Lease[]> {
    if (renew === false && leases.some((lease) => lease.waited > 0)) {
        try {
            await Promise.all(leases.map((lease) => lease.renew()));
        } catch (error) {
            await releaseAll(leases).catch(() => undefined);
            throw error;
        }
    }
    return leases;
}

/** Returns the owner tokens of leases as one text. That of one lease is the value of its key. @internal */
export function tokensOf(leases: readonly Lease[]): string {
    return leases.map((lease) => lease.ownerToken).join(",");
}

/**
 * Renews abandoned leases for `ttl` ms, or releases them without a time.
 *
 * @param names The name of each lease's lock.
 * @param tokens The result of {@link tokensOf}.
 * @returns How many of them were held.
 * @internal
 */
export async function byTokens(
    client: Client,
    names: readonly string[],
    tokens: string,
    ttl?: number,
): Promise<number> {
    const each = String(tokens).split(",");
    const time = ttl === undefined ? undefined : atLeastShortest(ttl);
    const held = await Promise.all(names.map((name, at) => client.byToken(name, each[at] ?? "", time)));
    return held.filter(Boolean).length;
}

/** Releases leases, and returns how many were still held. @internal */
export async function releaseAll(leases: readonly Lease[]): Promise<number> {
    const held = await Promise.all(leases.map(releaseOne));
    return held.filter(Boolean).length;
}

async function releaseOne(lease: Lease): Promise<boolean> {
    try {
        await lease.release();
        return true;
    } catch (error) {
        if (error instanceof LockLostError) {
            return false;
        }
        throw error;
    }
}
