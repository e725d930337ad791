// @ts-check
// Tells what a text of SQL does to its transaction. clients/statement-rules.txt has the rules. Start with `classify`.

import { RULES } from "./statement-rules.js";

/** @typedef {"begin" | "end" | "chain" | "undo" | "savepoint" | "setting" | "maintenance" | "work" | "refused"} Kind */
/** @typedef {"postgres" | "mysql"} Store */
/** @typedef {{ kind: Kind, commits: boolean }} Classification */

const WORD = /[A-Za-z_\u0080-\uffff][\w$\u0080-\uffff]*/y;
const DOLLAR_QUOTE = /\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$/y;
const BLANKS = { postgres: /[\0- ]+|--[^\n\r]*/y, mysql: /[\0- ]+|(?:#|--(?=[\0-\x20\x7f]|$))[^\n]*/y };
const EXECUTABLE_COMMENT = /\/\*M?!/y;
/** Server settings decide in which quotes a backslash escapes. Each reading lists these quotes. */
const READINGS = { postgres: ["'", ""], mysql: [`'"`, "'", ""] };
const QUOTED_WORD = /^.(\w{1,32})['"`\]]$/;
const rules = RULES.map(([stores, name, pattern]) => ({ stores, name, pattern: new RegExp(pattern, "s") }));

/**
 * Returns the kind of a text, and whether it commits. With `hasEscapes`, the server is known to read backslashes as escapes.
 * @param {Store} store
 * @param {string} sql
 * @returns {Classification}
 */
export function classify(store, sql, { hasEscapes = false } = {}) {
  const start = sql.replace(/^[ \t\r\n]+/, "").slice(0, 7).toUpperCase();
  if (hasTrait(store, "ordinary", start) && !sql.includes(";") && !sql.includes("/*")) return { kind: "work", commits: false };
  const possible = READINGS[store].filter((quotes) => quotes || !hasEscapes);
  const readings = sql.includes("\\") ? possible : [""];
  const [first, ...others] = readings.map((quotes) => classifyAll(store, [...outlinesOf(store, sql, quotes)]));
  if (others.every(({ kind }) => kind === first.kind)) return first;
  return { kind: [first, ...others].every(({ kind }) => isPlain(kind)) ? "work" : "refused", commits: false };
}

/** @param {Kind} kind */
function isPlain(kind) {
  return kind === "work" || kind === "setting";
}

/** @param {Store} store @param {string[]} outlines @returns {Classification} */
function classifyAll(store, outlines) {
  const kinds = outlines.map((outline) => kindOf(store, outline));
  if (kinds.length === 1) return { kind: kinds[0], commits: /^(COMMIT|END) /.test(outlines[0]) };
  const isSafe = kinds.every((kind, at) => (isPlain(kind) || kind === "maintenance") && !hasTrait(store, "alone", outlines[at]));
  if (!isSafe) return { kind: "refused", commits: false };
  return { kind: kinds.every((kind) => kind === "setting") ? "setting" : "work", commits: false };
}

/** @param {Store} store @param {string} outline */
function kindOf(store, outline) {
  return /** @type {Kind} */ (rules.find(({ stores, pattern }) => stores.includes(store) && pattern.test(outline))?.name);
}

/** @param {Store} store @param {string} trait @param {string} outline */
function hasTrait(store, trait, outline) {
  return rules.some(({ stores, name, pattern }) => name === trait && stores.includes(store) && pattern.test(outline));
}

/** @param {Store} store @param {string} sql @param {string} escapingQuotes */
function* outlinesOf(store, sql, escapingQuotes) {
  const text = [...tokensOf(store, sql, escapingQuotes), ""].join(" ").toUpperCase();
  let isInBody = false;
  for (const outline of text.split("; ")) {
    if (isInBody && outline === "END ") {
      isInBody = false;
    } else if (outline) {
      isInBody ||= hasTrait(store, "body", outline);
      yield outline;
    }
  }
}

/**
 * Yields the tokens of outlines, and skips comments.
 * @param {Store} store @param {string} sql @param {string} escapingQuotes
 */
function* tokensOf(store, sql, escapingQuotes) {
  const isPostgres = store === "postgres";
  let at = 0;
  // In PostgreSQL, backslashes always escape in E'…', and in the strings that continue it.
  let isEscapeString = false;
  /** @param {RegExp} pattern */
  const take = (pattern) => {
    pattern.lastIndex = at;
    const text = pattern.exec(sql)?.[0];
    at += text?.length ?? 0;
    return text;
  };
  while (at < sql.length) {
    const sign = sql[at];
    if (take(BLANKS[store])) continue;
    if (!isPostgres && take(EXECUTABLE_COMMENT)) {
      yield "/*!";
    } else if (sql.startsWith("/*", at)) {
      at = endOfComment(sql, at, isPostgres);
    } else if (sign === "'" || sign === '"' || (sign === "`" && !isPostgres)) {
      const start = at;
      isEscapeString &&= sign === "'";
      at = endOfQuote(sql, at, escapingQuotes.includes(sign) || isEscapeString);
      yield `'${QUOTED_WORD.exec(sql.slice(start, at))?.[1] ?? ""}`;
    } else {
      const tag = isPostgres && take(DOLLAR_QUOTE);
      if (tag) at = endOf(sql, at, tag);
      const token = tag ? "'" : take(WORD) ?? sql[at++];
      isEscapeString = isPostgres && (token === "E" || token === "e") && sql[at] === "'";
      yield token;
    }
  }
}

/** @param {string} sql @param {number} start @param {string} closing */
function endOf(sql, start, closing) {
  const at = sql.indexOf(closing, start);
  return at < 0 ? sql.length : at + closing.length;
}

/** @param {string} sql @param {number} start @param {boolean} hasEscapes */
function endOfQuote(sql, start, hasEscapes) {
  let at = start + 1;
  while (at < sql.length && sql[at] !== sql[start]) at += hasEscapes && sql[at] === "\\" ? 2 : 1;
  return at + 1;
}

/** @param {string} sql @param {number} start @param {boolean} canNest */
function endOfComment(sql, start, canNest) {
  if (!canNest) return endOf(sql, start + 2, "*/");
  const marks = /\/\*|\*\//g;
  marks.lastIndex = start + 2;
  for (let depth = 1; depth > 0;) {
    const mark = marks.exec(sql);
    if (!mark) return sql.length;
    depth += mark[0] === "/*" ? 1 : -1;
  }
  return marks.lastIndex;
}
