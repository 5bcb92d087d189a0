// What is written with the released declarations has to suit today's: if not, the compiler says where.

import type * as Released from "../../../conformance/released/node/index.js";
import type * as Today from "../../../node/build/released/index.js";

declare const today: typeof Today;
// Every function and class, with all that leads to and from them.
export const released: typeof Released = today;

// What is a type alone: one that programs give, and one that they get.
declare function given<New>(): <Old extends New>(old?: Old) => void;
declare function got<Old>(): <New extends Old>(now?: New) => void;
given<Today.AcquireOptions>()<Released.AcquireOptions>();
given<Today.Body<unknown>>()<Released.Body<unknown>>();
given<Today.CloseOptions>()<Released.CloseOptions>();
given<Today.ConnectOptions>()<Released.ConnectOptions>();
// The client in them is one of today's, which may have more.
given<Omit<Today.DistributedLockOptions, "client">>()<Omit<Released.DistributedLockOptions, "client">>();
given<Today.ElectionOptions>()<Released.ElectionOptions>();
given<Today.LockOptions>()<Released.LockOptions>();
given<Today.OnceOptions>()<Released.OnceOptions>();
given<Today.Pem>()<Released.Pem>();
given<Today.TryAcquireOptions>()<Released.TryAcquireOptions>();
got<Released.ErrorDetails>()<Today.ErrorDetails>();
got<Released.Holder>()<Today.Holder>();
got<Released.Inspection>()<Today.Inspection>();
got<Released.LogLevel>()<Today.LogLevel>();
got<Released.LogRecord>()<Today.LogRecord>();
got<Released.LossReason>()<Today.LossReason>();
