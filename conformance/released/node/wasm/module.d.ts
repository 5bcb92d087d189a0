import { Instance } from "./instance.js";
export interface LoadedModule {
    readonly module: WebAssembly.Module;
    readonly memory?: () => WebAssembly.Memory;
    readonly guardBytes?: Uint8Array;
}
export declare function load(): LoadedModule;
export declare function withoutClient<T>(call: (instance: Instance) => T): T;
