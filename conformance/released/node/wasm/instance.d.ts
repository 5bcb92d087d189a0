import type { Failure } from "../native.js";
import { type Exports } from "./exports.js";
export declare function together(clock: () => number): [number, number];
export declare const lossName: (number: number) => string;
export declare function joined(parts: Uint8Array[]): Uint8Array;
export declare class Instance {
    readonly calls: Exports;
    panic: string | undefined;
    constructor(module: WebAssembly.Module, memory?: WebAssembly.Memory);
    now(): number;
    record(at: number): DataView;
    copy(at: number, length: number): Uint8Array;
    text(at: number, length: number): string;
    recordText(at: number): string;
    put(bytes: Uint8Array): number;
    putText(text: string): number;
    putNumbers(numbers: number[]): number;
    describe(numbers: (number | undefined)[], texts: (string | Uint8Array | undefined)[]): number;
    failure(at: number): Failure;
}
