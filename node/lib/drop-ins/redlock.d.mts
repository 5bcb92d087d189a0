export * from "./redlock.js";
export { Redlock5 as default } from "./redlock.js";
