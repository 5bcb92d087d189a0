export interface Loaded {
    readonly module: WebAssembly.Module;
    readonly memory?: () => WebAssembly.Memory;
    readonly other?: Uint8Array;
}
export declare function load(): Loaded;
