/** The errors that JavaScript creates itself when the WebAssembly module has trapped, and so can't report any. */

import type { Failure } from "../native.js";

/** The module's numbers for the kinds of errors, as in `Failure.number`. */
export const NOT_HELD = 3;
export const LOST = 4;
export const INTERNAL = 12;
/** The number of the loss reason `expired`, which every lease reports after its module has trapped. */
export const EXPIRED = 1;

function bugFailure(number: number, text: string): Failure {
    return {
        number,
        message: `${text}; this is a bug in fencelock, please report it`,
        retryable: false,
        ambiguous: false,
    };
}

/** Creates an internal error, which reports a bug in fencelock. */
export const internalFailure = (text: string): Failure => bugFailure(INTERNAL, text);

/** The error of a lease whose module has trapped. */
export const LOST_BY_TRAP: Failure = {
    ...bugFailure(LOST, "the lease was lost, since its client came to an end"),
    reason: "expired",
};
