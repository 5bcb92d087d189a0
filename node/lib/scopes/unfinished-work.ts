/**
 * Keeps the work of a `using` or a job from running after the lock's release: refuses a generator, and awaits an array of
 * promises.
 *
 * No other result is refused, as an error after the work would make a caller repeat it. A stream, for example, may be a logger
 * or a finished file.
 */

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
 * @returns `undefined` unless the result is an array with promises. The caller then awaits the returned promise before the
 *   release. It settles when all of them have, and rejects with the first one's error if any has failed.
 * @throws {InvalidArgumentError} The result is a generator.
 * @internal
 */
export function finishWork(result: unknown, lock: string): Promise<unknown> | undefined {
    const tag = tagOf(result);
    if (tag === "Generator" || tag === "AsyncGenerator") {
        throw generatorError(lock);
    }
    if (!Array.isArray(result) || !result.some(isPromise)) {
        return undefined;
    }
    // `Promise.all` alone would end at the first failure, while the other work still needs the lock.
    const promises = result.filter(isPromise);
    return Promise.allSettled(promises).then(() => Promise.all(promises));
}

function isPromise(value: unknown): value is Promise<unknown> {
    return value instanceof Promise;
}
