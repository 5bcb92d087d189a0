import * as native from "./index.js";
export declare const module = "wasm";
export { native };
