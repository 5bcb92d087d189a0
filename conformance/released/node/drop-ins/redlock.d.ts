import { EventEmitter } from "node:events";
import { type AnyClient } from "./clients.js";
import { type Untyped } from "./common.js";
export interface Options {
    readonly driftFactor?: number;
    readonly retryCount?: number;
    readonly retryDelay?: number;
    readonly retryJitter?: number;
    readonly automaticExtensionThreshold?: number;
    readonly db?: number;
}
export type Settings = {
    readonly [Name in keyof Options]?: Untyped;
};
export type Scripts = {
    readonly [Name in ScriptName]?: string | ((script: string) => string);
};
type ScriptName = "acquireScript" | "extendScript" | "releaseScript";
type LoadedScripts = {
    readonly [Name in ScriptName]: {
        value: string;
        hash: string;
    };
};
export type ClientExecutionResult = {
    client: Untyped;
    vote: "for";
    value: number;
} | {
    client: Untyped;
    vote: "against";
    error: Error;
};
export interface ExecutionStats {
    readonly membershipSize: number;
    readonly quorumSize: number;
    readonly votesFor: Set<Untyped>;
    readonly votesAgainst: Map<Untyped, Error>;
}
export interface ExecutionResult {
    attempts: ReadonlyArray<Promise<ExecutionStats>>;
    start?: Untyped;
}
export type RedlockAbortSignal = AbortSignal & {
    error?: Error;
};
export interface RedlockUsingContext {
    lock: Lock;
    extensions: number;
}
export type Routine<T> = (signal: RedlockAbortSignal, context: RedlockUsingContext) => Promise<T>;
export declare class ResourceLockedError extends Error {
    name: Untyped;
}
export declare class ExecutionError extends Error {
    readonly attempts: ReadonlyArray<Promise<ExecutionStats>>;
    name: Untyped;
    constructor(message: string, attempts: ReadonlyArray<Promise<ExecutionStats>>, options?: {
        cause?: unknown;
    });
}
export declare class Lock {
    readonly redlock: Untyped;
    readonly resources: string[];
    readonly value: string;
    readonly attempts: ReadonlyArray<Promise<ExecutionStats>>;
    expiration: number;
    readonly settings?: Options | undefined;
    fences?: Untyped;
    fence?: number | undefined;
    constructor(redlock: Untyped, resources: string[], value: string, attempts: ReadonlyArray<Promise<ExecutionStats>>, expiration: number, settings?: Options | undefined);
    release(): Promise<ExecutionResult>;
    extend(duration: number): Promise<Lock>;
}
export declare class Redlock5 extends EventEmitter {
    readonly clients: Set<Untyped>;
    readonly settings: Required<Omit<Options, "db">> & Pick<Settings, "db">;
    constructor(clients: Iterable<AnyClient>, settings?: Options, scripts?: Scripts);
    get scripts(): LoadedScripts;
    quit(): Promise<void>;
    acquire(resources: string[], duration: number, settings?: Options): Promise<Lock>;
    release(lock: Lock, _settings?: Options): Promise<ExecutionResult>;
    extend(existing: Lock, duration: number, settings?: Options): Promise<Lock>;
    using<T>(resources: string[], duration: number, settings: Options, routine?: Routine<T>): Promise<T>;
    using<T>(resources: string[], duration: number, routine: Routine<T>): Promise<T>;
}
export declare class Redlock extends Redlock5 {
    constructor(clients: Iterable<AnyClient>, settings?: Options);
}
export default Redlock5;
