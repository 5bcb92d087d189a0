/**
 * Delivers the releases of a process that may be about to die. An exit handler or a signal's listener can't await a release, and may
 * kill the process next, as the package signal-exit does. The engine would then have no time to send it.
 */

import { executionAsyncResource } from "node:async_hooks";
import { module, native } from "#binary";
import { performance, queueMicrotask } from "../base/globals.js";
import { port } from "./port.js";

/** For how many ms in total the releases of one event's handlers block. */
const BLOCK_LIMIT_MS = 1000;

let blockedMs = 0;

/** Whether an exit handler or a signal's listener is running. A listener of our own would change what the signal does. */
function isInLastHandler(): boolean {
    const isExiting = (process as { _exiting?: boolean })._exiting === true;
    return isExiting || executionAsyncResource()?.constructor?.name === "Signal";
}

/** In an exit handler or a signal's listener, blocks until a release has ended. Returns the release's number. @internal */
export function blockIfEnding(release: number): number {
    if (module === "native" && isInLastHandler() && blockedMs < BLOCK_LIMIT_MS) {
        const start = performance.now();
        native.blockUntilOutcome(port, release, BLOCK_LIMIT_MS - blockedMs);
        blockedMs += performance.now() - start;
        queueMicrotask(() => {
            blockedMs = 0;
        });
    }
    return release;
}
