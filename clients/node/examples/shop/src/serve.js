import process from "node:process";
import { app } from "./app.js";
import { bill } from "./billing.js";

app.listen(process.env.PORT ?? 3000, "127.0.0.1");
setInterval(() => bill().catch((error) => console.error(error.message)), 60_000);
