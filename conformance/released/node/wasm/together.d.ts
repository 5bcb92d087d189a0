import type { Failure } from "../native.js";
import type { Call, Lock } from "./lock.js";
import type { Port } from "./port.js";
export declare function checkTogether(locks: readonly Lock[]): Failure | undefined;
export declare class Together {
    readonly port: Port;
    readonly locks: readonly Lock[];
    readonly take: (rest: number) => Call;
    readonly number: number;
    constructor(port: Port, locks: readonly Lock[], take: (rest: number) => Call, wait: number);
}
