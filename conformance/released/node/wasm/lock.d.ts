import type * as Native from "../native.js";
import type { Client } from "./client.js";
import type { Exports } from "./exports.js";
import type { Port } from "./port.js";
import type { Told } from "./runner.js";
interface Parts extends Native.LockParts {
    readonly name: string;
    readonly tick?: string;
    readonly keep?: number | undefined;
}
export type Call = (lock: number, calls: Exports, number: number, now: number) => void;
export declare class Lock implements Native.Lock {
    readonly port: Port;
    readonly client: Client;
    readonly parts: Parts;
    readonly others: readonly Lock[];
    readonly apart?: readonly Lock[] | undefined;
    readonly renewed: number | undefined;
    private constructor();
    static describe(port: Port, client: Client, name: string, parts: Native.LockParts): Lock | Native.Failure;
    withOthers(others: Lock[]): Lock | Native.Failure;
    once(tick: string, keep?: number | null): Lock | Native.Failure;
    get name(): string;
    takeLingering(): number;
    beginAcquire(timeout?: number | null): number;
    beginTryAcquire(within?: number | null): number;
    begin(call: Call, ended?: (told: Told) => void): number;
    place(): string;
}
export {};
