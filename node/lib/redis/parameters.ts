/**
 * Finds fencelock's own URL parameters in a Redis client that was made from such a URL. fencelock doesn't apply them. Another
 * lock library on that client ignores them, so the two could use different keys, and not exclude each other.
 */

import { InvalidArgumentError } from "../base/error.js";
import { URL } from "../base/globals.js";
import { warn } from "../engine/log.js";

/** The names of the parameters, in lower case without `_` and `-`. Those of a login are left out, as a missing login fails. */
const PREFIXES = ["prefix", "keyprefix"];
const DATABASES = ["db", "database", "virtualhost"];
const OTHERS = [
    "addr",
    "announced",
    "dangeracceptinvalidcerts",
    "dangeracceptunsafeserver",
    "fenceretention",
    "recoverypause",
    "master",
    "minothersentinels",
    "minreplicas",
    "passwordfile",
    "sentinelpasswordfile",
    "tlsca",
    "tlscert",
    "tlscheckhostname",
    "tlskey",
    "tlsminversion",
    "tlsservername",
];

const warnedOf = new Set<string>();

const normalize = (name: string): string => name.replace(/[_-]/g, "").toLowerCase();
const isPrefix = (name: string): boolean => PREFIXES.includes(normalize(name));

/**
 * Returns the names of fencelock's parameters that a client carries, but does not apply.
 *
 * @param sources URLs, or options into which the library has merged its URL's parameters.
 * @param applied The prefix and the database that the client does use.
 * @internal
 */
export function ignoredParameters(sources: unknown[], applied: { prefix: unknown; db: unknown }): string[] {
    const isIgnored = ([name, value]: [string, unknown]): boolean => {
        if (typeof value !== "string" || value === "") {
            return false;
        }
        if (isPrefix(name)) {
            // If the client has a key prefix of its own, assume that `prefix` is meant for another library, such as a queue.
            return String(applied.prefix ?? "") === "";
        }
        const normalized = normalize(name);
        return DATABASES.includes(normalized) ? value !== String(applied.db ?? 0) : OTHERS.includes(normalized);
    };
    return sources
        .flatMap(entriesOf)
        .filter(isIgnored)
        .map(([name]) => name);
}

function entriesOf(source: unknown): [string, unknown][] {
    if (typeof source !== "string") {
        return Object.entries(source ?? {});
    }
    // Only the query is parsed, as ioredis also takes addresses that are no URLs.
    return [...new URL(source.replace(/^[^?]*/, "redis://host")).searchParams];
}

/**
 * Throws for a fencelock parameter in a Redis client's URL, where it has no effect, unless `options` has the same setting.
 *
 * @internal
 */
export function refuseParameters(ignored: string[], options: object = {}): void {
    const given = Object.entries(options).flatMap(([name, value]) => (value === undefined ? [] : [normalize(name)]));
    const name = ignored.find((one) => !given.includes(isPrefix(one) ? "prefix" : normalize(one)));
    if (name !== undefined) {
        throw new InvalidArgumentError(
            `the Redis client has fencelock's URL parameter ${name}, which has no effect there; write connect(url) to apply it, ` +
                "or remove it to keep the locks that were taken through this client",
        );
    }
}

/** Warns once of each parameter in a drop-in's client. The replaced library ignores it, so the drop-in has to as well. @internal */
export function warnOfParameters(ignored: string[]): void {
    for (const name of ignored.filter((one) => !warnedOf.has(one))) {
        warnedOf.add(name);
        warn(
            `the Redis client has fencelock's URL parameter ${name}, which a drop-in ignores, as the old library does; remove ` +
                "it, or stop all programs that share these locks, and give the drop-in `await connect(url)`",
        );
    }
}
