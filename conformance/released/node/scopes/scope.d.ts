import type { Lease } from "../api/lease.js";
export type Body<T> = (lease: Lease) => T | PromiseLike<T>;
