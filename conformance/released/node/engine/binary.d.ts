export type Module = "native" | "wasm";
