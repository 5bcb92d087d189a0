/** The services that differ between runtimes, for Node, Bun and Deno. Edge workers get `wasm/edge-runtime.ts` instead. */

import { AsyncResource } from "node:async_hooks";
import * as diagnostics from "node:diagnostics_channel";
import { runInThisContext } from "node:vm";

/** The globals of the runtime's main context. Jest runs modules in another context, whose globals it replaces or omits. @internal */
export const mainGlobals: typeof globalThis = runInThisContext("globalThis");

// Captured at load, as test frameworks may install fake timers later.
const { setInterval, clearInterval } = mainGlobals;
/** A context without leases. A timer that is created in a caller's context would keep that caller's leases from being collected. */
const emptyContext = new AsyncResource("fencelock");
// Jest reports each resource that was never destroyed as an open handle. The context stays usable.
emptyContext.emitDestroy();

/** Runs a function outside the caller's asynchronous context. @internal */
export function runDetached<T>(run: () => T): T {
    return emptyContext.runInAsyncScope(run);
}

/** @internal */
export const channels: Pick<typeof diagnostics, "channel" | "tracingChannel"> | undefined = diagnostics;

/**
 * Calls a function every `ms`, and at the exit of this thread. It does not keep the thread alive.
 *
 * @returns A function that ends the calls.
 * @internal
 */
export function repeat(call: () => void, ms: number): () => void {
    const timer = runDetached(() => setInterval(call, ms).unref());
    process.on("exit", call);
    return () => {
        clearInterval(timer);
        process.off("exit", call);
    };
}
