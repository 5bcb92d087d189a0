/**
 * Delivers the releases of a process that may be about to die. An exit handler or a signal's listener can't await a release, and may
 * kill the process next, as the package signal-exit does. The engine would then have no time to send it.
 */

import { executionAsyncResource } from "node:async_hooks";
import { module, native } from "#binary";
import { port } from "./port.js";

/** Whether an exit handler or a signal's listener is running. A listener of our own would change what the signal does. */
function isInLastHandler(): boolean {
    const isExiting = (process as { _exiting?: boolean })._exiting === true;
    return isExiting || executionAsyncResource()?.constructor?.name === "Signal";
}

/** In an exit handler or a signal's listener, writes the requests at once. Elsewhere they are written in batches. @internal */
export function flushIfEnding(): void {
    if (module === "native" && isInLastHandler()) {
        native.flushRequests(port);
    }
}
