// Prints the kind of each text of the input. Zero bytes separate the texts.

import process from "node:process";
import { text } from "node:stream/consumers";
import { classify } from "../../../../clients/node/lib/fence/statements.js";

const texts = (await text(process.stdin)).split("\0");
console.log(texts.map((sql) => classify(process.argv[2], sql).kind).join("\n"));
