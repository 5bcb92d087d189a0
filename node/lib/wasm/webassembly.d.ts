/** The part of the WebAssembly API that the host uses. Node's types lack it. */
declare namespace WebAssembly {
    class Module {
        constructor(bytes: Uint8Array);
    }
    class Instance {
        constructor(module: Module, imports: Record<string, Record<string, unknown>>);
        readonly exports: Record<string, unknown>;
    }
    class Memory {
        constructor(size: { initial: number; maximum: number; shared: boolean });
        readonly buffer: ArrayBuffer | SharedArrayBuffer;
    }
}

/** A module that the bundler of an edge worker has compiled. */
declare module "*.wasm" {
    const compiled: WebAssembly.Module;
    export default compiled;
}

declare module "cloudflare:sockets" {
    export const connect: import("./edge-sockets.js").Connect;
}
