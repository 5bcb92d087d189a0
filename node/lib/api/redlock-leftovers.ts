/**
 * Gives leases the members of redlock's signal and lock, for untyped code that has moved from redlock to fencelock's own API.
 * There, `using` passes a lease where redlock passed a signal. A leftover `if (signal.aborted)` would read `undefined`, and let
 * a write pass after a loss. The members have no declarations, so TypeScript refuses them.
 */

import { UnsupportedError } from "../base/error.js";
import { quoted } from "../base/text.js";
import { warn } from "../engine/log.js";

/** A lease, or a set of leases. */
interface Held {
    readonly name: string;
    readonly signal: AbortSignal;
    remaining(): number;
}

/** The members that this thread has warned of. */
const warned = new Set<string>();

function warnOnce(member: string, spelling: string, lock: string): void {
    if (!warned.has(member)) {
        warned.add(member);
        warn(`${member} belongs to redlock's API, but this is a lease of fencelock; write ${spelling} instead`, {
            lock,
        });
    }
}

/** Returns the descriptors of redlock's members. `heldOf` maps the object that has them to its lease or set. @internal */
export function redlockLeftovers<T extends object>(heldOf: (owner: T) => Held): PropertyDescriptorMap {
    const getter = (member: string, spelling: string, read: (held: Held) => unknown): PropertyDescriptor => ({
        configurable: true,
        get(this: T) {
            const held = heldOf(this);
            warnOnce(member, spelling, held.name);
            return read(held);
        },
        // A program may keep a value of its own under this name.
        set(this: T, value: unknown) {
            Object.defineProperty(this, member, { value, configurable: true, enumerable: true, writable: true });
        },
    });
    return {
        // `aborted` stays false after a release, as it does in redlock.
        aborted: getter("aborted", "lease.signal.aborted", (held) => held.signal.aborted),
        error: getter("error", "lease.signal.reason", (held) => held.signal.reason),
        expiration: getter("expiration", "lease.remaining()", (held) => {
            const remaining = held.remaining();
            // redlock's value for a lock that has ended is 0.
            return remaining > 0 ? Date.now() + Math.floor(remaining) : 0;
        }),
        extend: {
            configurable: true,
            writable: true,
            async value(this: T): Promise<never> {
                const { name } = heldOf(this);
                throw new UnsupportedError(
                    `lock ${quoted(name)}: extend() belongs to redlock's API; remove the call, as a lease is renewed in the ` +
                        "background. With the option renew: false, call renew() on each lease",
                    { lock: name },
                );
            },
        },
    };
}
