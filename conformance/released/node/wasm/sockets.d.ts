import { type Connection, type Heard, type Where } from "./runner.js";
export declare function dial(where: Where, heard: Heard): Connection;
