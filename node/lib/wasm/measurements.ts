/** Implements `Meter` of `native.d.ts`. Each instance of the module measures only itself, so this file sums this thread's clients. */

import type { Instrument, Series } from "../base/series.js";
import type * as Native from "../native.js";
import { withoutClient } from "./module.js";
import type { Runner } from "./runner.js";

/** The module's limits on histogram values and groups. They also apply to the sum, as an edge worker has a client per request. */
const MAX_VALUES = 2000;
const MAX_GROUPS = 100;
const GROUP = "fencelock.group";

/** A series that accumulates until the next `take`. */
interface AccumulatedSeries extends Series {
    readonly values: number[];
    /** How many values a histogram has had, including those that sampling dropped. */
    seen: number;
}

const clients = new Set<Runner>();
const groups = new Set<string>();
const sums = new Map<string, AccumulatedSeries>();
let isMeasuring = false;
let instrumentsJson: string | undefined;
let kinds: Map<string, Instrument["kind"]> | undefined;

/** Adds a new client to the measured ones. */
export function addClient(runner: Runner): void {
    clients.add(runner);
    if (isMeasuring) {
        runner.query((wasm) => wasm.measure(1), undefined);
    }
}

/** Removes a client that has ended, and keeps its last measurements. */
export function removeClient(runner: Runner): void {
    if (clients.delete(runner) && isMeasuring) {
        const last = takeSeriesFrom(runner);
        // The client has no leases or waiters any more, whatever its last levels were.
        last.map((series) => (kindOf(series) === "level" ? { ...series, values: [0] } : series)).forEach(accumulate);
    }
}

function takeSeriesFrom(runner: Runner): Series[] {
    return JSON.parse(runner.query((wasm) => runner.instance.recordText(wasm.measurements()), "[]"));
}

function kindOf({ name }: Series): Instrument["kind"] | undefined {
    kinds ??= new Map(JSON.parse(Meter.instruments()).map(({ name, kind }: Instrument) => [name, kind]));
    return kinds.get(name);
}

/** Returns the attributes, with the group replaced by `other` once there are too many groups. */
function limitGroups(attributes: Series["attributes"]): Series["attributes"] {
    const group = attributes[GROUP];
    if (group === undefined || group === "default" || groups.has(group)) {
        return attributes;
    }
    if (groups.size >= MAX_GROUPS) {
        return { ...attributes, [GROUP]: "other" };
    }
    groups.add(group);
    return attributes;
}

function accumulate(series: Series): void {
    const { name } = series;
    const attributes = limitGroups(series.attributes);
    const key = JSON.stringify([name, attributes]);
    const sum = sums.getOrInsert(key, { name, attributes, values: [], seen: 0 });
    const isHistogram = kindOf(series) === "histogram";
    for (const value of series.values) {
        if (isHistogram) {
            sum.seen += 1;
            // Reservoir sampling: every value has the same chance to be kept.
            const index = sum.seen <= MAX_VALUES ? sum.seen - 1 : Math.floor(Math.random() * sum.seen);
            if (index < MAX_VALUES) {
                sum.values[index] = value;
            }
        } else {
            sum.values[0] = (sum.values[0] ?? 0) + value;
        }
    }
}

/** Clears the sums. Levels are kept at 0, so that the level of a removed client is still reported. */
function resetSums(): void {
    for (const [key, sum] of sums) {
        if (kindOf(sum) === "level") {
            sum.values[0] = 0;
        } else {
            sums.delete(key);
        }
    }
}

function setMeasuring(on: boolean): void {
    isMeasuring = on;
    resetSums();
    for (const runner of clients) {
        runner.query((wasm) => wasm.measure(Number(on)), undefined);
    }
}

/** Turns measuring on for this thread's clients. A thread has one meter at a time. */
export class Meter implements Native.Meter {
    static start(): Meter {
        setMeasuring(true);
        return new Meter();
    }

    static instruments(): string {
        instrumentsJson ??= withoutClient((instance) => instance.recordText(instance.wasm.instruments()));
        return instrumentsJson;
    }

    take(): string {
        for (const runner of clients) {
            takeSeriesFrom(runner).forEach(accumulate);
        }
        const all = [...sums.values()].map(({ name, attributes, values }) => ({ name, attributes, values }));
        const taken = JSON.stringify(all);
        resetSums();
        return taken;
    }

    stop(): void {
        setMeasuring(false);
    }
}
