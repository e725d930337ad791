// @ts-self-types="./index.d.ts"
export { connect } from "./lib/client.js";
export { LockLost, LockTimeout, PalisadeError } from "./lib/errors.js";
export { FenceError, StaleToken } from "./lib/fence/errors.js";
export { Fence } from "./lib/fence/fence.js";
export { holdFromEnvironment } from "./lib/hold.js";
