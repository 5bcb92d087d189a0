/**
 * Writes releases at once instead of in batches, for a process that may be about to die. An exit handler or a signal's listener
 * can't await a release, and may kill the process next, as the package signal-exit does.
 *
 * That covers about 60 releases on Redis and one on PostgreSQL, but no lock whose owner token the program has supplied.
 */

import { executionAsyncResource } from "node:async_hooks";
import { module, native } from "#binary";
import { port } from "./port.js";

/**
 * Sends the batched requests now. A drop-in does so after each release or extension, as the replaced libraries send theirs at
 * once.
 *
 * @internal
 */
export function flushRequests(): void {
    native.flushRequests(port);
}

/** Whether an exit handler or a signal's listener is running. A listener of our own would change what the signal does. */
function isInLastHandler(): boolean {
    const isExiting = (process as { _exiting?: boolean })._exiting === true;
    return isExiting || (module === "native" && executionAsyncResource()?.constructor?.name === "Signal");
}

/** Writes the requests now if an exit handler or a signal's listener is running. @internal */
export function flushIfEnding(): void {
    if (isInLastHandler()) {
        flushRequests();
    }
}
