import type * as Native from "../native.js";
import type { Runner } from "./runner.js";
export declare function addClient(runner: Runner): void;
export declare function removeClient(runner: Runner): void;
export declare class Meter implements Native.Meter {
    static start(): Meter;
    static instruments(): string;
    take(): string;
    stop(): void;
}
