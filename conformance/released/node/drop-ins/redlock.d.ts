import { EventEmitter } from "node:events";
import { type AnyClient } from "./clients.js";
export interface Settings {
    readonly driftFactor?: number;
    readonly retryCount?: number;
    readonly retryDelay?: number;
    readonly retryJitter?: number;
    readonly automaticExtensionThreshold?: number;
    readonly db?: number;
}
export type ClientExecutionResult = {
    client: AnyClient;
    vote: "for";
    value: number;
} | {
    client: AnyClient;
    vote: "against";
    error: Error;
};
export interface ExecutionStats {
    readonly membershipSize: number;
    readonly quorumSize: number;
    readonly votesFor: Set<AnyClient>;
    readonly votesAgainst: Map<AnyClient, Error>;
}
export interface ExecutionResult {
    attempts: ReadonlyArray<Promise<ExecutionStats>>;
    start: number;
}
export type RedlockAbortSignal = AbortSignal & {
    error?: Error;
};
export interface RedlockUsingContext {
    readonly lock: Lock;
    readonly extensions: number;
}
export type Routine<T> = (signal: RedlockAbortSignal, context: RedlockUsingContext) => Promise<T>;
export declare class ResourceLockedError extends Error {
    readonly name = "ResourceLockedError";
}
export declare class ExecutionError extends Error {
    readonly attempts: ReadonlyArray<Promise<ExecutionStats>>;
    readonly name = "ExecutionError";
    constructor(message: string, attempts: ReadonlyArray<Promise<ExecutionStats>>, options?: {
        cause?: unknown;
    });
}
export declare class Lock {
    readonly redlock: Redlock5;
    readonly resources: string[];
    readonly value: string;
    readonly attempts: ReadonlyArray<Promise<ExecutionStats>>;
    expiration: number;
    readonly settings?: Settings | undefined;
    fences: Readonly<Record<string, number>>;
    constructor(redlock: Redlock5, resources: string[], value: string, attempts: ReadonlyArray<Promise<ExecutionStats>>, expiration: number, settings?: Settings | undefined);
    get fence(): number | undefined;
    release(): Promise<ExecutionResult>;
    extend(duration: number): Promise<Lock>;
}
export declare class Redlock5 extends EventEmitter {
    readonly clients: Set<AnyClient>;
    readonly settings: Required<Settings>;
    constructor(clients: Iterable<AnyClient>, settings?: Settings, scripts?: Record<string, never>);
    quit(): Promise<void>;
    acquire(resources: string[], duration: number, settings?: Settings): Promise<Lock>;
    release(lock: Lock, _settings?: Settings): Promise<ExecutionResult>;
    extend(existing: Lock, duration: number, settings?: Settings): Promise<Lock>;
    using<T>(resources: string[], duration: number, settings: Settings, routine?: Routine<T>): Promise<T>;
    using<T>(resources: string[], duration: number, routine: Routine<T>): Promise<T>;
}
export declare class Redlock extends Redlock5 {
    constructor(clients: Iterable<AnyClient>, settings?: Settings);
}
export default Redlock5;
