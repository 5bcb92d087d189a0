/** Handles a lease that is garbage-collected before its release. Its work may still be running, so the engine keeps it. */

import { LockLostError, type LossReason } from "../base/error.js";
import { quoted } from "../base/text.js";
import { port, unwatch } from "../engine/port.js";
import type { Usage } from "./idle-clients.js";
import type { Lock } from "./lock.js";

/** The state that is still needed after a `Lease` object has been garbage-collected. @internal */
export interface Remains {
    /** The lease's number in the engine. */
    readonly number: number;
    readonly lock: Lock;
    /**
     * The controller of the lease's signal, until the loss or the release. It outlives the `Lease`, as the program may still
     * listen to the signal.
     */
    controller: AbortController | undefined;
    /**
     * The `Lease` itself, if it is watched and not renewed. This reference prevents its garbage collection until the loss or the
     * release, as the engine would not report the expiry of a collected lease.
     */
    kept: object | undefined;
    /** The client's count of uses. It includes this lease until the release, so that the client is not disconnected as idle. */
    usage: Usage | undefined;
}

/** Notices the garbage collection of a lease. Each lease is registered here until its release. @internal */
export const collected = new FinalizationRegistry((remains: Remains) => {
    const { number, lock } = remains;
    const reason = port.lostReason(number);
    if (reason) {
        reportLossOfForgotten(remains, reason as LossReason);
        remains.usage?.end();
    } else if (lock.isRenewed) {
        lock.client.keepUntilClosed();
    }
    if (remains.controller === undefined) {
        unwatch(number);
    }
    port.forget(number);
});

/** Aborts the signal of a lease that was garbage-collected. @internal */
export function reportLossOfForgotten(remains: Remains, reason: LossReason): void {
    const { controller, lock } = remains;
    const message = `lock ${quoted(lock.name)}: the lease was lost (${reason}); stop its work`;
    remains.controller = undefined;
    controller?.abort(new LockLostError(message, { lock: lock.name, reason }));
}
