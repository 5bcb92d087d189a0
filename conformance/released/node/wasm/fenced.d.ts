import type * as Native from "../native.js";
type Word = string | Uint8Array;
export declare function fencedScript(): [string, string];
export declare function fencedCall(name: string, fence: number, mark: Word | undefined | null, commands: Word[][]): Native.ScriptCallParts | Native.Failure;
export declare function fencedStatus(name: string, status: number, failure: string): Native.Failure | null;
export declare class FencedFile {
    static open(_path: string, _fence: number, lock?: string | null): Promise<Native.Failure>;
}
export {};
