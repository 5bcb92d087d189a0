// Code written against the released declarations must compile against today's. The compiler reports each break.

import type * as Released from "../../../conformance/released/node/index.js";
import type * as Today from "../../../node/build/released/index.js";

declare const today: typeof Today;
declare const todaysOtel: typeof import("../../../node/build/released/otel.js");
declare const todaysRedlock: typeof import("../../../node/build/released/drop-ins/redlock.js");
declare const todaysRedlock4: typeof import("../../../node/build/released/drop-ins/redlock4.js");
declare const todaysSemaphore: typeof import("../../../node/build/released/drop-ins/redis-semaphore.js");

// Every exported function and class, with their parameter and return types.
export const released: typeof Released = today;

// The package's other entry points.
export const otel: typeof import("../../../conformance/released/node/otel.js") = todaysOtel;
export const redlock: typeof import("../../../conformance/released/node/drop-ins/redlock.js") = todaysRedlock;
export const redlock4: typeof import("../../../conformance/released/node/drop-ins/redlock4.js") = todaysRedlock4;
export const semaphore: typeof import("../../../conformance/released/node/drop-ins/redis-semaphore.js") =
    todaysSemaphore;

// Exported types: `given` checks one that programs pass in, and `got` one that they receive.
declare function given<New>(): <Old extends New>(old?: Old) => void;
declare function got<Old>(): <New extends Old>(now?: New) => void;
given<Today.AcquireOptions>()<Released.AcquireOptions>();
given<Today.Body<unknown>>()<Released.Body<unknown>>();
given<Today.CloseOptions>()<Released.CloseOptions>();
given<Today.ConnectOptions>()<Released.ConnectOptions>();
// Without `client`, which is always today's Client and may have more members.
given<Omit<Today.DistributedLockOptions, "client">>()<Omit<Released.DistributedLockOptions, "client">>();
given<Today.Credentials>()<Released.Credentials>();
given<Today.CredentialsFunction>()<Released.CredentialsFunction>();
given<Today.DetachOptions>()<Released.DetachOptions>();
given<Today.ElectionOptions>()<Released.ElectionOptions>();
given<Today.EveryOptions>()<Released.EveryOptions>();
given<Today.FencedCommand>()<Released.FencedCommand>();
given<Today.FencedOptions>()<Released.FencedOptions>();
given<Today.FencedTarget>()<Released.FencedTarget>();
given<Today.ListOptions>()<Released.ListOptions>();
given<Today.LockOptions>()<Released.LockOptions>();
given<Today.OnceOptions>()<Released.OnceOptions>();
given<Today.Pem>()<Released.Pem>();
given<Today.RedisClient>()<Released.RedisClient>();
given<Today.TryAcquireOptions>()<Released.TryAcquireOptions>();
given<Today.WatchOptions>()<Released.WatchOptions>();
got<Released.AcquireMessage>()<Today.AcquireMessage>();
got<Released.ErrorDetail>()<Today.ErrorDetail>();
got<Released.ErrorDetails>()<Today.ErrorDetails>();
got<Released.Holder>()<Today.Holder>();
got<Released.Inspection>()<Today.Inspection>();
got<Released.LogLevel>()<Today.LogLevel>();
got<Released.LogRecord>()<Today.LogRecord>();
got<Released.LossMessage>()<Today.LossMessage>();
got<Released.LossReason>()<Today.LossReason>();
