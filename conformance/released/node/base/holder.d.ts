export interface Holder {
    id: string;
    foreign: boolean;
    fence: number | null;
    ttl: number | null;
    remaining: number | null;
    slot: number;
    label: string;
}
