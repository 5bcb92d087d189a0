/** Compiles the module once. */

import { platform } from "./platform.js";
import { toShareable } from "./shared-memory.js";

export interface LoadedModule {
    readonly module: WebAssembly.Module;
    /** Creates shared memory for an instance; missing in runtimes without threads, where an instance has its own memory. */
    readonly memory?: () => WebAssembly.Memory;
    /** The module's bytes for the guard thread. */
    readonly guardBytes?: Uint8Array;
}

let loaded: LoadedModule | undefined;

export function load(): LoadedModule {
    loaded ??= compile();
    return loaded;
}

function compile(): LoadedModule {
    const { guard, load } = platform();
    const source = load();
    if (source instanceof WebAssembly.Module) {
        return { module: source };
    }
    if (guard === undefined) {
        return { module: new WebAssembly.Module(source) };
    }
    const { programBytes, guardBytes, pages } = toShareable(source);
    return { module: new WebAssembly.Module(programBytes), memory: () => new WebAssembly.Memory(pages), guardBytes };
}
