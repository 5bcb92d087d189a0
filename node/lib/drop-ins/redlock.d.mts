import required from "./redlock.js";

export * from "./redlock.js";
export default required.default;
