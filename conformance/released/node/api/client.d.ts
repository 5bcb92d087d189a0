import { type Holder } from "../base/holder.js";
import type { Module } from "../engine/binary.js";
import { type RedisClient } from "../redis/clients.js";
import type { Body } from "../scopes/scope.js";
import type { Lease } from "./lease.js";
import { Lock } from "./lock.js";
import { type CloseOptions, type ConnectOptions, type ElectionOptions, type EveryOptions, type ListOptions, type LockOptions, type OnceOptions } from "./options.js";
import { Election, Locks } from "./recipes.js";
export declare const URL_VARIABLE = "FENCELOCK_URL";
export interface Inspection {
    name: string;
    holders: Holder[];
    holder: Holder | null;
    waiters: number;
}
export declare function connect(url?: string | RedisClient, options?: ConnectOptions): Promise<Client>;
export declare class Client implements AsyncDisposable {
    readonly server: string;
    readonly module: Module;
    private constructor();
    lock(name: string, options?: LockOptions): Lock;
    adopt(text: string, options?: LockOptions): Promise<Lease>;
    lockAll(locks: Iterable<Lock>): Locks;
    election(name: string, options?: ElectionOptions): Election;
    once(name: string, tick: string, options: OnceOptions, job: Body<unknown>): Promise<boolean>;
    once(name: string, tick: string, job: Body<unknown>): Promise<boolean>;
    every(name: string, period: number, options: EveryOptions, job: Body<unknown>): Promise<boolean>;
    every(name: string, period: number, job: Body<unknown>): Promise<boolean>;
    inspect(name: string): Promise<Inspection>;
    list(pattern?: string, options?: ListOptions): Promise<Inspection[]>;
    forceRelease(name: string): Promise<boolean>;
    close(options?: CloseOptions): Promise<void>;
    [Symbol.asyncDispose](): Promise<void>;
}
