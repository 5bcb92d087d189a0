/**
 * Finds out whether the body of a `using` awaits a call inside it. The asynchronous context can't answer that, as Node passes it on
 * to all work that the body starts. But V8 tracks which functions await the running one, and lists them in the stack of an error.
 */

type StackFrame = Pick<NodeJS.CallSite, "getScriptNameOrSourceURL" | "getLineNumber" | "getColumnNumber"> & {
    isAsync?(): boolean;
};

/** Runs the body of a `using`. The `await` puts a frame on the async stack, which `countAwaitingBodies` looks for. @internal */
export async function runAwaited<T>(body: () => T | PromiseLike<T>): Promise<T> {
    return await body();
}

/** Returns the frames that await the running function, the nearest first; none in runtimes without async stack traces. */
function awaitingFrames(): StackFrame[] {
    const { prepareStackTrace, stackTraceLimit } = Error;
    try {
        Error.stackTraceLimit = Number.POSITIVE_INFINITY;
        Error.prepareStackTrace = (_, sites) => sites;
        const sites: unknown = new Error("who awaits this").stack;
        return Array.isArray(sites) ? (sites as StackFrame[]).filter((site) => site.isAsync?.()) : [];
    } catch {
        // The program may have frozen `Error`.
        return [];
    } finally {
        restoreStackSettings({ prepareStackTrace, stackTraceLimit });
    }
}

function restoreStackSettings(settings: Pick<ErrorConstructor, "prepareStackTrace" | "stackTraceLimit">): void {
    try {
        Object.assign(Error, settings);
    } catch {
        // If `Error` is frozen, the settings were never changed.
    }
}

const locationOf = (site: StackFrame) =>
    [site.getScriptNameOrSourceURL(), site.getLineNumber(), site.getColumnNumber()].join(":");

/** The source location of the `await` in `runAwaited`. It identifies the frame, as a bundler may have renamed the function. */
let cachedLocation: Promise<string | undefined> | undefined;

function findBodyLocation(): Promise<string | undefined> {
    return runAwaited(async () => {
        await undefined;
        const [site] = awaitingFrames();
        return site && locationOf(site);
    });
}

/** How many microtask turns V8 needs to link a call to the functions that return or await its promise. */
const LINKING_TURNS = 10;

/** Returns the argument for `countAwaitingBodies`, after giving the caller time to await the call. @internal */
export async function prepareStackCheck(): Promise<string | undefined> {
    cachedLocation ??= findBodyLocation();
    for (let turn = 0; turn < LINKING_TURNS; turn++) {
        await undefined;
    }
    return await cachedLocation;
}

/**
 * Returns how many `using` bodies await the running function. That function must already have awaited something.
 *
 * @param bodyLocation The result of `prepareStackCheck`.
 * @internal
 */
export function countAwaitingBodies(bodyLocation: string | undefined): number {
    return bodyLocation === undefined ? 0 : awaitingFrames().filter((site) => locationOf(site) === bodyLocation).length;
}
