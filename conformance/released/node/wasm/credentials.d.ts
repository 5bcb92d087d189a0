import type * as Native from "../native.js";
import type { Runner } from "./runner.js";
export declare class CredentialsRequest implements Native.CredentialsRequest {
    readonly source: number;
    readonly runner: Runner;
    readonly call: number;
    constructor(source: number, runner: Runner, call: number);
    resolve(user: string, password: string): void;
    reject(reason: string): void;
}
