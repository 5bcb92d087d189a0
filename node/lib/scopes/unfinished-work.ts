/** Refuses the functions and results of a `using` or a job whose work would run after the release. */

import { InvalidArgumentError } from "../base/error.js";
import { quoted } from "../base/text.js";

function tagOf(value: unknown): unknown {
    return (value as Record<symbol, unknown> | null | undefined)?.[Symbol.toStringTag];
}

/** Whether a call of this function only creates a generator. @internal */
export function isGeneratorFunction(body: unknown): boolean {
    const tag = tagOf(body);
    return tag === "GeneratorFunction" || tag === "AsyncGeneratorFunction";
}

/** @internal */
export function generatorError(lock: string): InvalidArgumentError {
    return new InvalidArgumentError(
        `lock ${quoted(lock)}: a generator would run after the release; loop over it in an async function, or write ` +
            "`await using lease = await lock.acquire()` inside the generator",
        { lock },
    );
}

/**
 * Checks the result of a function that has run under a lock.
 *
 * @returns `undefined` unless the result is an array with promises. The caller then awaits the check before the release.
 * @throws {InvalidArgumentError} The result is a generator, or has promises that are not fulfilled.
 * @internal
 */
export function refuseUnfinishedWork(result: unknown, lock: string): Promise<void> | undefined {
    const tag = tagOf(result);
    if (tag === "Generator" || tag === "AsyncGenerator") {
        throw generatorError(lock);
    }
    return Array.isArray(result) && result.some(isPromise) ? refusePending(result.filter(isPromise), lock) : undefined;
}

function isPromise(value: unknown): value is Promise<unknown> {
    return value instanceof Promise;
}

async function refusePending(promises: Promise<unknown>[], lock: string): Promise<void> {
    let fulfilled = 0;
    const outcomes = Promise.allSettled(promises.map((promise) => promise.then(() => fulfilled++)));
    // The callbacks of promises that are already fulfilled run before this function resumes.
    await undefined;
    if (fulfilled < promises.length) {
        // The work has begun and can't be stopped, so it keeps the lock until it ends.
        const cause = (await outcomes).find((outcome) => outcome.status === "rejected")?.reason;
        throw new InvalidArgumentError(
            `lock ${quoted(lock)}: the function has returned an array of promises without awaiting them, and their work has run; ` +
                "write `return await Promise.all(items.map(work))`",
            { lock, cause },
        );
    }
}
