import type { Platform } from "./platform.js";
export declare const system: Omit<Platform, "guard">;
export declare function clockOffset(): number;
