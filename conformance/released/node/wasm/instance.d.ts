import type { Failure } from "../native.js";
import { type Exports } from "./exports.js";
import { Mutex } from "./shared-state.js";
export declare function readClocks(clock: () => number): [number, number];
export declare const lossName: (number: number) => string;
export declare const messageOf: (error: unknown) => string;
export declare function concatBytes(parts: Uint8Array[]): Uint8Array;
export declare class Instance {
    readonly memory?: WebAssembly.Memory | undefined;
    readonly mutex: Mutex;
    readonly wasm: Exports;
    panic: string | undefined;
    denial: string | undefined;
    constructor(module: WebAssembly.Module, memory?: WebAssembly.Memory | undefined, mutex?: Mutex);
    now(): number;
    viewRecord(at: number): DataView;
    copy(at: number, length: number): Uint8Array;
    text(at: number, length: number): string;
    recordText(at: number): string;
    put(bytes: Uint8Array): number;
    putText(text: string): number;
    putNumbers(numbers: number[]): number;
    putTwoTexts(first: string, second: string): [number, number];
    putDescription(fields: readonly (number | string | Uint8Array | undefined)[]): number;
    isFailure(at: number): boolean;
    readResult(at: number): string | Failure;
    readFailure(at: number): Failure;
}
