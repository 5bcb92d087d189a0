/** What the module exports. bindings/wasm/README.md says what each does, and what a record is. */

/** The version of that interface for which this host is written. */
export const VERSION = 3;

/** What the module tells, by a record's kind. */
export const Kind = {
    CONNECT: 1,
    CLOSE: 2,
    WRITE: 3,
    ACQUIRED: 4,
    DONE: 5,
    BUSY: 6,
    FAILED: 7,
    LOST: 8,
    TOLD: 9,
    LOG: 10,
} as const;

/** Where a record's fields are. */
export const Field = { NUMBER: 0, KIND: 8, OF: 12, DETAIL: 16, TEXT: 20, LENGTH: 24, MORE: 28, SIZE: 32 } as const;

export interface Exports {
    readonly memory: WebAssembly.Memory;
    version(): number;
    time(clock: number, wall: number): number;
    buffer(length: number): number;
    turn(): number;
    wake(now: number): void;

    client(length: number, now: number): number;
    connect(call: number, now: number): void;
    lock(length: number): number;
    drop_in(lock: number, length: number): number;
    failure(): number;
    several(lock: number, count: number): number;
    forget_lock(lock: number): void;
    place(lock: number): number;
    acquire(lock: number, call: number, wait: number, now: number): void;
    try_acquire(lock: number, call: number, within: number, now: number): void;
    take_lingering(lock: number, now: number): number;
    accept(lease: number, now: number): number;
    resume(lease: number, call: number, now: number): void;
    give_up(call: number, now: number): void;
    release(lease: number, call: number, limit: number, now: number): void;
    hand_on(lease: number, now: number): number;
    leave(lease: number, now: number): number;
    renew(lease: number, call: number, now: number): void;
    mark_done(lease: number, call: number, now: number): void;
    discard(lease: number, now: number): void;
    inspect(call: number, length: number, now: number): void;
    force_release(call: number, length: number, now: number): void;
    token_action(
        call: number,
        name: number,
        token: number,
        action: number,
        time: number,
        outage: number,
        now: number,
    ): void;
    close(call: number, grace: number, now: number): void;
    log(rank: number): void;
    danger(): number;
    measure(on: number): void;
    measurements(): number;
    instruments(): number;

    is_held(lease: number, now: number): number;
    remaining(lease: number, now: number): number;
    check(lease: number, now: number): number;
    lost(lease: number, now: number): number;
    fence(lease: number): number;
    owner_token(lease: number): number;
    waited(lease: number): number;
    slot(lease: number): number;
    replicas(lease: number): number;
    is_done(lease: number): number;
    next(lease: number): number;
    released(length: number): number;

    connected(connection: number, now: number): void;
    received(connection: number, length: number, now: number): void;
    broken(connection: number, why: number, length: number, now: number): void;
}
