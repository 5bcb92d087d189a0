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
