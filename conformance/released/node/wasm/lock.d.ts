import type * as Native from "../native.js";
import type { Client } from "./client.js";
import type { Exports } from "./exports.js";
import type { Port } from "./port.js";
import type { ModuleEvent } from "./runner.js";
interface LockDescription extends Native.LockParts {
    readonly name: string;
    readonly tick?: string;
    readonly keep?: number | undefined;
}
export type StartAcquire = (lock: number, wasm: Exports, number: number, now: number) => void;
export declare function detachedName(text: string): string | Native.Failure;
export declare class Lock implements Omit<Native.Lock, "withName" | "checkName" | "withOthers" | "once"> {
    readonly port: Port;
    readonly client: Client;
    readonly parts: LockDescription;
    readonly others: readonly Lock[];
    readonly acrossClients?: readonly Lock[] | undefined;
    private constructor();
    static describe(port: Port, client: Client, name: string, parts: Native.LockParts): Lock | Native.Failure;
    withOthers(others: Lock[]): Lock | Native.Failure;
    once(tick: string, keep?: number | null): Lock | Native.Failure;
    get name(): string;
    takeLingering(): number;
    beginAcquire(timeout?: number | null): number;
    beginTryAcquire(within?: number | null): number;
    begin(call: StartAcquire, onOutcome?: (event: ModuleEvent) => void): number;
    identity(): string;
}
export {};
