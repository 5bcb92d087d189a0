export type Untyped = any;
