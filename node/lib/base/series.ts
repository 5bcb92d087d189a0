/** The format in which the native and the WebAssembly module report measurements. */

/** The description of one metric. */
export interface Instrument {
    /** Its name by OpenTelemetry's conventions, such as `fencelock.wait.duration`. */
    readonly name: string;
    /** A counter only grows, a level rises and falls, and a histogram is a distribution. */
    readonly kind: "counter" | "level" | "histogram";
    /** `s` for seconds, `1` for a ratio, or the counted thing in braces. */
    readonly unit: string;
    /** A human-readable sentence. */
    readonly description: string;
    /** The upper bounds of the buckets that suit a histogram, in its unit; empty for other kinds. */
    readonly buckets: readonly number[];
}

/** The values of one instrument for one set of attributes. */
export interface Series {
    /** The instrument's name. */
    readonly name: string;
    /** The attributes, such as `{ "fencelock.backend": "redis", "fencelock.group": "orders" }`. */
    readonly attributes: Readonly<Record<string, string>>;
    /**
     * A counter has one value: its increase since the last flush. A level has one: its current value. A histogram has its values
     * since the last flush, or a random sample of 2,000. Times are in seconds.
     */
    readonly values: readonly number[];
}
