/**
 * Finds out which functions await the running one. V8 tracks that, and lists them in the stack of an error. Unlike an
 * `AsyncLocalStorage`, which is also visible to work that nobody awaits, the stack names only callers, and costs nothing until it is read.
 */

type StackFrame = Pick<NodeJS.CallSite, "getFunctionName"> & { isAsync?(): boolean };

/** How many callers are read. The stack of a loop that calls itself by `await` grows with each round. */
const MAX_FRAMES = 200;

/**
 * Returns the names of the functions that await the running one; none in runtimes without async stack traces. The running function
 * must already have awaited something.
 *
 * @internal
 */
export function awaitingFunctions(): string[] {
    const { prepareStackTrace, stackTraceLimit } = Error;
    try {
        Error.stackTraceLimit = MAX_FRAMES;
        Error.prepareStackTrace = (_, sites) => sites;
        const sites: unknown = new Error("who awaits this").stack;
        const frames = Array.isArray(sites) ? (sites as StackFrame[]) : [];
        return frames.filter((frame) => frame.isAsync?.()).map((frame) => frame.getFunctionName() ?? "");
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

/** How many microtasks V8 needs to link a call to the functions that return or await its promise. */
const LINKING_MICROTASKS = 10;

/** Gives the callers of the running function time to await it, so that `awaitingFunctions` finds them. @internal */
export async function letCallersAwait(): Promise<void> {
    for (let count = 0; count < LINKING_MICROTASKS; count++) {
        await undefined;
    }
}
