/**
 * Reports fencelock's own URL parameters in a Redis client that was made from such a URL. They are not followed: other lock
 * libraries ignore them, and would then not be excluded.
 */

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
            return value !== String(applied.prefix ?? "");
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

/** Warns once of each parameter that has no effect. An option for the prefix replaces the URL's. @internal */
export function warnOfParameters(ignored: string[], { prefix }: { prefix?: unknown }): void {
    for (const name of ignored) {
        if (!warnedOf.has(name) && (prefix === undefined || !isPrefix(name))) {
            warnedOf.add(name);
            const advice = isPrefix(name)
                ? ", so its locks don't exclude those of a URL with that prefix; to keep its locks, remove the parameter, and " +
                  "leave the client's own keyPrefix as it is; to move to the URL's, stop all its programs, and use connect(url)"
                : "; to keep its locks, remove the parameter; to apply it, stop all its programs, as the URL may name other " +
                  "locks, and use connect(url)";
            warn(`the Redis client has fencelock's parameter ${name}, which has no effect there${advice}`);
        }
    }
}
