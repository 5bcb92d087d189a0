/** Compiles the module once, and keeps an instance for calls that need no client. */

import { Instance } from "./instance.js";
import { platform } from "./platform.js";
import { toShareable } from "./shared-memory.js";

export interface LoadedModule {
    readonly module: WebAssembly.Module;
    /** Creates shared memory for an instance; missing in runtimes without threads, where an instance has its own memory. */
    readonly memory?: () => WebAssembly.Memory;
    /** The module's bytes for the standby thread. */
    readonly standbyBytes?: Uint8Array;
}

let loaded: LoadedModule | undefined;

export function load(): LoadedModule {
    loaded ??= compile();
    return loaded;
}

let clientless: Instance | undefined;

/** Makes a call that needs no client. Only the program's thread uses this instance, so it needs no mutex. */
export function withoutClient<T>(call: (instance: Instance) => T): T {
    const { module, memory } = load();
    const instance = clientless ?? new Instance(module, memory?.());
    // An instance that traps is not used again.
    clientless = undefined;
    const result = call(instance);
    clientless = instance;
    return result;
}

function compile(): LoadedModule {
    const { standby, load } = platform();
    const source = load();
    if (source instanceof WebAssembly.Module) {
        return { module: source };
    }
    if (standby === undefined) {
        return { module: new WebAssembly.Module(source) };
    }
    const { programBytes, standbyBytes, pages } = toShareable(source);
    return { module: new WebAssembly.Module(programBytes), memory: () => new WebAssembly.Memory(pages), standbyBytes };
}
