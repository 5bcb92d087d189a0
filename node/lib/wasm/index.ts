/** The classes of `native.d.ts`, implemented on the WebAssembly module. */

export { Client } from "./client.js";
export { Lock } from "./lock.js";
export { Meter } from "./measurements.js";
export { Port } from "./port.js";
