/**
 * Refuses a function of a `using` or a job whose work would run after the lock's release: a generator, or one that returns a
 * generator, an unfinished stream or an array of pending promises.
 */

import type { Duplex } from "node:stream";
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
 * @throws {InvalidArgumentError} The result is a generator or an unfinished stream, or has promises that are not fulfilled.
 * @internal
 */
export function refuseUnfinishedWork(result: unknown, lock: string): Promise<void> | undefined {
    const tag = tagOf(result);
    if (tag === "Generator" || tag === "AsyncGenerator") {
        throw generatorError(lock);
    }
    const isStream = tag === "ReadableStream" || isProducing(result) || isPipedInto(result);
    if (tag === "Response" ? hasStreamedBody(result as Response) : isStream) {
        throw new InvalidArgumentError(
            `lock ${quoted(lock)}: the function has returned a stream, which would run after the release; finish it in the ` +
                "function, as by `await pipeline(stream, destination)`, or write `await using lease = await lock.acquire()` " +
                "inside the stream's generator. If the stream needs no lock, create it after the call",
            { lock },
        );
    }
    return Array.isArray(result) && result.some(isPromise) ? refusePending(result.filter(isPromise), lock) : undefined;
}

/**
 * Whether a value is a stream of Node that has yet to produce data. A socket or an HTTP message doesn't count, as its data is
 * produced by the peer.
 */
function isProducing(value: unknown): boolean {
    const stream = value as (Duplex & { _readableState?: { ended: boolean } }) | null | undefined;
    // Only the private state shows that a stream has buffered all of its data.
    return (
        typeof stream === "object" &&
        stream !== null &&
        "_readableState" in stream &&
        stream.readable &&
        !(stream._readableState?.ended || stream.writableEnded || "remoteAddress" in stream || "httpVersion" in stream)
    );
}

/**
 * Whether a value is the destination of a running `pipe`, as in `return source.pipe(destination)`. Until it ends, a pipe
 * listens for `unpipe` on its destination.
 */
function isPipedInto(value: unknown): boolean {
    const isWritable = typeof value === "object" && value !== null && "writableFinished" in value;
    return isWritable && (value as Duplex).listenerCount?.("unpipe") > 0;
}

/**
 * Whether the body of a `Response` is an unread stream that the program has made. Every body is a `ReadableStream`, but those
 * that the runtime makes for a text, a blob or the result of `fetch` are byte streams.
 */
function hasStreamedBody(response: Response): boolean {
    // In Bun and Deno, even a text's body is no byte stream. The program's streams can't be recognized there, so all pass.
    const isMade = response.url === "" && !response.bodyUsed && isByteStream(new Response("text").body);
    return isMade && !response.body?.locked && !isByteStream(response.body);
}

function isByteStream(stream: ReadableStream | null): boolean {
    try {
        stream?.getReader({ mode: "byob" }).releaseLock();
        return true;
    } catch {
        return false;
    }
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
