import process from "node:process";
import { bill } from "./billing.js";

try {
  await bill();
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
