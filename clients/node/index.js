// @ts-self-types="./index.d.ts"
export { connect } from "./lib/client.js";
export { LockLost, LockTimeout, PalisadeError } from "./lib/errors.js";
