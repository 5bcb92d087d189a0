/** Replaces `base/runtime.ts` in edge workers. */

import type * as Runtime from "../base/runtime.js";

/** @internal */
export const mainGlobals: typeof Runtime.mainGlobals = globalThis;

/** No diagnostics channels: an edge worker copies each message to another worker, and a lease can't be copied. @internal */
export const channels: typeof Runtime.channels = undefined;

/** Does nothing: an edge worker allows timers only within a request. So only `flush` collects measurements. @internal */
export const repeat: typeof Runtime.repeat = () => () => undefined;
