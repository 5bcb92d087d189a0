/** The entry point for edge workers. They can't compile WebAssembly at run time, so the bundler has to include the module. */

import { connect } from "cloudflare:sockets";
import compiled from "../fencelock-redis.wasm";
import { createDial } from "./edge-sockets.js";
import * as native from "./index.js";
import { setPlatform } from "./platform.js";

setPlatform({
    dial: createDial(connect),
    nativeAdvice: "Edge workers have only Redis and Valkey",
    load: () => compiled,
    read: () => {
        throw new Error("edge workers have no files");
    },
    environment: undefined,
    runDetached: (run) => run(),
    // This clock does not advance while the worker computes.
    clock: () => performance.now(),
    standby: undefined,
});

export const module = "wasm";
export { native };

/** Does nothing, as an edge worker verifies certificates itself. */
export function shareCas(): void {}
