/** The classes and functions of `native.d.ts`, implemented on the WebAssembly module. */

export { Client } from "./client.js";
export { FencedFile, fencedCall, fencedScript, fencedStatus } from "./fenced.js";
export { detachedName, Lock } from "./lock.js";
export { Meter } from "./measurements.js";
export { flushRequests, Port } from "./port.js";
