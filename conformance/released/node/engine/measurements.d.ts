import type { Instrument, Series } from "../base/series.js";
export type { Instrument, Series };
export type Listener = (series: readonly Series[]) => void;
export declare function instruments(): Instrument[];
export declare function subscribe(listener: Listener): () => void;
export declare function flush(): void;
