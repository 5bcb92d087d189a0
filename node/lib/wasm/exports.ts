/** The exports of the WebAssembly module. bindings/wasm/README.md describes each function, and the format of records. */

/** The version of the module's interface that this host implements. */
export const VERSION = 7;

/** The kinds of the module's output records. */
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
    START_TLS: 11,
    WAKE: 12,
    CREDENTIALS: 13,
    HOLDER: 14,
    MEMBER_LOST: 15,
} as const;

/** The `detail` of a `CLOSE` record whose connection must discard its unsent bytes. */
export const CLOSE_BY_RESET = 1;

/** The argument `user` of `credentials` after a failure. */
export const CREDENTIALS_FAILED = -1;

/** The argument `known` of `watch` before the first result. */
export const NOTHING_KNOWN = -1;

/** The byte offsets of a record's fields, and the size of a record. */
export const Field = { NUMBER: 0, KIND: 8, OF: 12, DETAIL: 16, TEXT: 20, LENGTH: 24, MORE: 28, SIZE: 32 } as const;

/** The byte offsets of the fields in the result of the export `take_records`, which describes the new records. */
export const Output = { WAKE_AT: 0, RECORDS: 8, COUNT: 12, TAKEOVER_AT: 16 } as const;

/** The results of the import `stat`. */
export const Stat = { MISSING: -1, FAILED: -2, FILE: 1, OPEN_TO_OTHERS: 2 } as const;

export interface Exports {
    readonly memory: WebAssembly.Memory;
    version(): number;
    time(clock: number, wall: number): number;
    buffer(length: number): number;
    take_records(): number;
    wake(now: number): void;

    client(length: number, now: number): number;
    select(client: number): void;
    forget_client(client: number): void;
    connect(call: number, now: number): void;
    lock_with(count: number, length: number): number;
    failure(): number;
    several(lock: number, count: number): number;
    forget_lock(lock: number): void;
    place(lock: number): number;
    group(count: number, length: number, wait: number, now: number): number;
    group_step(group: number, areHeld: number, now: number): number;
    group_accept(group: number, areHeld: number, now: number): number;
    forget_group(group: number): void;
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
    forget(lease: number, now: number): void;
    detach(lease: number, call: number, keep: number, now: number): number;
    detached_name(length: number): number;
    confirm(lease: number, now: number): void;
    inspect(call: number, length: number, now: number): void;
    list(call: number, length: number, limit: number, now: number): void;
    watch(call: number, name: number, known: number, now: number): void;
    credentials(call: number, user: number, length: number, now: number): void;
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
    token_set_action(
        call: number,
        count: number,
        length: number,
        action: number,
        time: number,
        outage: number,
        now: number,
    ): void;
    close(call: number, grace: number, now: number): void;
    close_at_exit(call: number, now: number): void;
    log(rank: number): void;
    catch_up(now: number): void;
    take_over(): void;
    takeover_at(): number;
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

    form_set(count: number, now: number): number;
    check_set(set: number, now: number): number;
    set_remaining(set: number, now: number): number;
    set_losses(set: number, now: number): number;
    release_set(set: number, call: number, end: number, within: number, now: number): void;
    forget_set(set: number): void;

    fenced_source(): number;
    fenced_name(lease: number, hasMark: number, now: number): number;
    fenced_call(count: number, length: number): number;
    fenced_status(status: number, name: number, failure: number): number;
    fenced_locks(set: number, now: number): number;
    fenced_set_call(count: number, length: number): number;
    fenced_set_status(set: number, status: number, length: number, now: number): number;

    connected(connection: number, now: number): void;
    tls_started(connection: number, certificate: number, alpn: number, sent: number, now: number): void;
    received(connection: number, length: number, now: number): void;
    broken(connection: number, why: number, length: number, now: number): void;
}
