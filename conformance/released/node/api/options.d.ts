import { type CredentialsFunction } from "../engine/credentials.js";
export type Pem = string | Uint8Array;
export interface ConnectOptions {
    prefix?: string | undefined;
    connectTimeout?: number | undefined;
    responseTimeout?: number | undefined;
    tlsCa?: Pem | undefined;
    tlsCert?: Pem | undefined;
    tlsKey?: Pem | undefined;
    tlsServerName?: string | undefined;
    tlsMinVersion?: "1.2" | "1.3" | undefined;
    dangerAcceptInvalidCerts?: boolean | undefined;
    lazy?: boolean | undefined;
    credentials?: CredentialsFunction | undefined;
}
export interface LockOptions {
    ttl?: number | undefined;
    renew?: boolean | undefined;
    maxHold?: number | undefined;
    label?: string | undefined;
    group?: string | undefined;
    minReplicas?: number | undefined;
    shared?: boolean | undefined;
    slots?: number | undefined;
    linger?: number | undefined;
    confirmRelease?: boolean | undefined;
    outlastOutage?: boolean | undefined;
}
export interface AcquireOptions {
    timeout?: number | undefined;
    signal?: AbortSignal | undefined;
}
export interface OnceOptions extends AcquireOptions {
    ttl?: number | undefined;
    label?: string | undefined;
    group?: string | undefined;
    keep?: number | undefined;
}
export interface ListOptions {
    limit?: number | undefined;
}
export interface EveryOptions extends Pick<OnceOptions, "ttl" | "label" | "group"> {
    maxHold?: number | undefined;
    signal?: AbortSignal | undefined;
}
export interface ElectionOptions {
    label?: string | undefined;
    group?: string | undefined;
    ttl?: number | undefined;
    outlastOutage?: boolean | undefined;
}
export interface WatchOptions {
    signal?: AbortSignal | undefined;
}
export interface DetachOptions {
    keep?: number | undefined;
}
export interface FencedOptions {
    mark?: string | Uint8Array | undefined;
}
export interface FencedTarget extends FencedOptions {
    name: string;
    fence: number;
}
export interface TryAcquireOptions {
    within?: number | undefined;
}
export interface CloseOptions {
    grace?: number | undefined;
}
