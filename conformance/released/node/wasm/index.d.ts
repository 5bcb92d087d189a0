export { Client } from "./client.js";
export { FencedFile, fencedCall, fencedScript, fencedStatus } from "./fenced.js";
export { detachedName, Lock } from "./lock.js";
export { Meter } from "./measurements.js";
export { Port } from "./port.js";
