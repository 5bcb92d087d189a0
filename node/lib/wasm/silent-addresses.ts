/**
 * Remembers the addresses that have accepted a connection and never answered, so that a name's other addresses are tried
 * first. The native driver does the same.
 */

import { type LookupAddress, lookup } from "node:dns";
import type { LookupFunction } from "node:net";
import type { Address } from "./runner.js";

const CAPACITY = 64;

/** The silent addresses, with the latest at the end. */
let silent: { server: string; ip: string }[] = [];

function serverOf({ host, port }: Address): string {
    return `${host}:${port}`;
}

export function noteSilence(address: Address, ip: string): void {
    silent = [...silent.slice(1 - CAPACITY), { server: serverOf(address), ip }];
}

/** Returns the socket options that move a server's silent and skipped addresses to the end. Without any, the runtime's own look-up stays. */
export function lookupOptions(address: Address): { lookup?: LookupFunction } {
    const ips = silent.filter(({ server }) => server === serverOf(address)).map(({ ip }) => ip);
    const { skip = 0 } = address;
    if (ips.length === 0 && skip === 0) {
        return {};
    }
    const rank = (found: LookupAddress) => ips.lastIndexOf(found.address);
    return {
        lookup(host, options, callback) {
            lookup(host, { ...options, all: true }, (error, found) => {
                const sorted = error ? [] : [...found].sort((a, b) => rank(a) - rank(b));
                sorted.push(...sorted.splice(0, skip % (sorted.length || 1)));
                const [first] = sorted;
                if (options.all || first === undefined) {
                    callback(error, sorted);
                } else {
                    callback(null, first.address, first.family);
                }
            });
        },
    };
}
