// @ts-check
// Tells what a text of SQL does to its transaction. clients/statements.json has the cases. Start with `classify`.

/** @typedef {"begin" | "end" | "chain" | "undo" | "savepoint" | "setting" | "work" | "refused"} Kind */
/** @typedef {"postgres" | "mysql"} Store */
/** @typedef {{ kind: Kind, commits: boolean }} Classification */

const WORD = /[A-Za-z_\u0080-\uffff][\w$\u0080-\uffff]*/y;
const DOLLAR_QUOTE = /\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$/y;
const BLANKS = { postgres: /\s+|--[^\n\r]*/y, mysql: /\s+|(?:#|--(?=[\0-\x20\x7f]|$))[^\n]*/y };
const EXECUTABLE_COMMENT = /\/\*M?!/y;
/** Server settings decide in which quotes a backslash escapes. Each reading lists these quotes. */
const READINGS = { postgres: ["'", ""], mysql: [`'"`, "'", ""] };

/** The statements of MySQL that never commit implicitly. */
const MYSQL_WORK = /^(SELECT|INSERT|UPDATE|DELETE|REPLACE|WITH|VALUES|TABLE|DO|EXPLAIN|DESCRIBE|DESC|\() /;
const MYSQL_LONGER_WORK = /^(LOAD (DATA|XML)|(CREATE|DROP) TEMPORARY TABLE) /;
/** A read-only transaction has no check. Before PostgreSQL 16, one statement of a text can make it writable for the next. */
const ENDS_READ_ONLY = /transaction_read_only/i;
/** Only SET and SHOW need more tokens than this. */
const HEAD_TOKENS = 8;

/**
 * Returns the kind of a text, and whether it commits. With `hasEscapes`, the server is known to read backslashes as escapes.
 * @param {Store} store
 * @param {string} sql
 * @returns {Classification}
 */
export function classify(store, sql, { hasEscapes = false } = {}) {
  const possible = READINGS[store].filter((quotes) => quotes || !hasEscapes);
  const readings = sql.includes("\\") ? possible : [""];
  const [first, ...others] = readings.map((quotes) => classifyAll(store, split(store, sql, quotes)));
  if (store === "postgres" && ENDS_READ_ONLY.test(sql) && split(store, sql, "").length > 1) {
    return { kind: "refused", commits: false };
  }
  if (others.every(({ kind }) => kind === first.kind)) return first;
  return { kind: [first, ...others].every(({ kind }) => isPlain(kind)) ? "work" : "refused", commits: false };
}

/** @param {Kind} kind */
function isPlain(kind) {
  return kind === "work" || kind === "setting";
}

/** @param {Store} store @param {string[]} statements @returns {Classification} */
function classifyAll(store, statements) {
  const kinds = statements.map((text) => controlKind(store, text) ?? (store === "mysql" ? mysqlKind(text) : postgresKind(text)));
  if (kinds.length > 1) return { kind: kinds.every(isPlain) ? "work" : "refused", commits: false };
  return { kind: kinds[0] ?? "setting", commits: /^(COMMIT|END) /.test(statements[0] ?? "") };
}

/** @param {Store} store @param {string} text @returns {Kind | undefined} */
function controlKind(store, text) {
  if (text.includes("/*!") || /^(PREPARE TRANSACTION|(COMMIT|ROLLBACK) PREPARED) /.test(text)) return "refused";
  // In MariaDB, BEGIN can also start a block of statements.
  if (store === "mysql" && /^BEGIN (?!(WORK )?$)/.test(text)) return "refused";
  if (/^(BEGIN|START TRANSACTION) /.test(text)) return "begin";
  if (/^ROLLBACK ((WORK|TRANSACTION) )?TO /.test(text)) return "undo";
  if (/^(COMMIT|END|ROLLBACK|ABORT) /.test(text)) return text.includes(" AND CHAIN ") ? "chain" : "end";
  return /^(SAVEPOINT|RELEASE) /.test(text) ? "savepoint" : undefined;
}

/** @param {string} text @returns {Kind} */
function postgresKind(text) {
  return /^(SET|SHOW|RESET) /.test(text) ? "setting" : "work";
}

/** @param {string} text @returns {Kind} */
function mysqlKind(text) {
  if (/^SET (STATEMENT|PASSWORD|DEFAULT ROLE|RESOURCE GROUP|(.* )?AUTOCOMMIT) /s.test(text)) return "refused";
  // A stored function can write.
  if (/^(SET|SHOW) /.test(text)) return text.includes("(") ? "work" : "setting";
  return MYSQL_WORK.test(text) || MYSQL_LONGER_WORK.test(text) ? "work" : "refused";
}

/**
 * Returns the first tokens of each statement that isn't empty, in upper case, and with a space after each token.
 * @param {Store} store @param {string} sql @param {string} escapingQuotes
 */
function split(store, sql, escapingQuotes) {
  /** @type {string[][]} */
  const statements = [[]];
  for (const token of tokensOf(store, sql, escapingQuotes)) {
    const tokens = statements[statements.length - 1];
    const isNeeded = tokens.length < HEAD_TOKENS || tokens[0] === "SET" || tokens[0] === "SHOW" || token === "/*!";
    if (token === ";") statements.push([]);
    else if (isNeeded) tokens.push(token.toUpperCase());
  }
  return statements.filter((tokens) => tokens.length > 0).map((tokens) => `${tokens.join(" ")} `);
}

/**
 * Yields words and signs, and skips comments. Quoted text becomes one quote.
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
    if (sign < "\x80" && take(BLANKS[store])) continue;
    if (!isPostgres && take(EXECUTABLE_COMMENT)) {
      yield "/*!";
    } else if (sql.startsWith("/*", at)) {
      at = endOfComment(sql, at, isPostgres);
    } else if (sign === "'" || sign === '"' || (sign === "`" && !isPostgres)) {
      const start = at;
      at = endOfQuote(sql, at, escapingQuotes.includes(sign) || (isEscapeString && sign === "'"));
      // MySQL also accepts the name of a setting in quotes.
      yield sql.slice(start + 1, at - 1).match(/^autocommit$/i)?.[0] ?? "'";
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
