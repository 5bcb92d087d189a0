export interface Instrument {
    readonly name: string;
    readonly kind: "counter" | "level" | "histogram";
    readonly unit: string;
    readonly description: string;
    readonly buckets: readonly number[];
}
export interface Series {
    readonly name: string;
    readonly attributes: Readonly<Record<string, string>>;
    readonly values: readonly number[];
}
export type Listener = (series: readonly Series[]) => void;
export declare function instruments(): Instrument[];
export declare function subscribe(listener: Listener): () => void;
export declare function flush(): void;
