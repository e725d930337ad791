"""Says what a text of SQL does to its transaction. clients/statements.json has the cases that all languages share."""

import re
from collections.abc import Iterator
from typing import Literal

Kind = Literal["work", "setting", "begin", "end", "chain", "undo", "savepoint", "refused"]

# This token stands for any quoted text or name.
QUOTED = "'"
# MySQL runs the content of such a comment.
EXECUTABLE = "/*!"
LETTER = r"A-Za-z_\x80-\U0010ffff"
ORDINARY = re.compile(r"\s*(SELECT|INSERT|UPDATE|DELETE|WITH)\s", re.IGNORECASE | re.ASCII)
COMMENT_EDGE = re.compile(r"/\*|\*/")
MYSQL_WORK = {
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "REPLACE",
    "WITH",
    "VALUES",
    "TABLE",
    "DO",
    "EXPLAIN",
    "DESCRIBE",
    "DESC",
    "(",
}
MYSQL_LONG_WORK = (["LOAD", "DATA"], ["LOAD", "XML"], ["CREATE", "TEMPORARY", "TABLE"], ["DROP", "TEMPORARY", "TABLE"])
MYSQL_UNSAFE_SETTINGS = {"AUTOCOMMIT", "COMPLETION_TYPE", "STATEMENT", "PASSWORD", "ROLE"}
WRITING_PRAGMAS = {"USER_VERSION", "APPLICATION_ID", "SCHEMA_VERSION", "INCREMENTAL_VACUUM", "OPTIMIZE", QUOTED}


def _quoted(quote: str, *, escapes: bool) -> str:
    body = rf"(?:[^{quote}\\]++|\\.|{quote}{quote})*+" if escapes else f"[^{quote}]*+"
    return f"{quote}{body}{quote}?"


def _lexer(comment: str, *quoted: str, word: str = rf"[{LETTER}0-9$]+") -> re.Pattern[str]:
    parts = {"comment": comment, "block": r"/\*", "quoted": "|".join(quoted), "word": word, "other": r"[^ \t\n\r\f\v]"}
    return re.compile("|".join(f"(?P<{name}>{pattern})" for name, pattern in parts.items()), re.DOTALL)


def _postgres_lexer(*, escapes: bool) -> re.Pattern[str]:
    # A string continues after a line break, and keeps its kind.
    escaped = _quoted("'", escapes=True)
    extended = rf"[eE]{escaped}(?:(?:[ \t\f]|--[^\n\r]*+)*+[\n\r](?:\s|--[^\n\r]*+)*+{escaped})*+"
    dollars = rf"(?P<tag>\$(?:[{LETTER}][{LETTER}0-9]*)?\$).*?(?:(?P=tag)|\Z)"
    texts = (extended, _quoted("'", escapes=escapes), _quoted('"', escapes=False), dollars)
    return _lexer(r"--[^\n\r]*", *texts, word=rf"[{LETTER}][{LETTER}0-9$]*")


def _mysql_lexer(*, single: bool, double: bool) -> re.Pattern[str]:
    texts = (_quoted("'", escapes=single), _quoted('"', escapes=double), _quoted("`", escapes=False))
    return _lexer(r"(?:#|--(?=[\x00-\x20\x7f]|\Z))[^\n]*", *texts)


# Settings of the server decide whether a backslash escapes a quote, so a store has one lexer for each possibility.
LEXERS = {
    "postgres": [_postgres_lexer(escapes=False), _postgres_lexer(escapes=True)],
    "mysql": [_mysql_lexer(single=single, double=double) for single, double in ((True, True), (False, False), (True, False))],
    "sqlite": [_lexer(r"--[^\n]*|\ufeff", *(_quoted(quote, escapes=False) for quote in "'\"`"), r"\[[^\]]*\]?")],
}


def classify(sql: str, store: str) -> Kind:
    # Most statements need no lexer, and some are megabytes long.
    if ORDINARY.match(sql) and ";" not in sql and "/*" not in sql:
        return "work"
    # A read-only transaction has no check. Before PostgreSQL 16, one statement of a text can make it writable for the next.
    if store == "postgres" and "transaction_read_only" in sql.lower() and ";" in sql.rstrip("; \n"):
        return "refused"
    lexers = LEXERS[store] if "\\" in sql else LEXERS[store][:1]
    kinds = {_classify_text(list(_tokens(sql, store, lexer)), store) for lexer in lexers}
    if len(kinds) == 1:
        return kinds.pop()
    return "work" if kinds <= {"work", "setting"} else "refused"


def first_word(sql: str, store: str) -> str:
    return next((token for token in _tokens(sql, store, LEXERS[store][0]) if token != ";"), "")


def _tokens(sql: str, store: str, lexer: re.Pattern[str]) -> Iterator[str]:
    position = 0
    while found := lexer.search(sql, position):
        position = found.end()
        if found["block"]:
            if store == "mysql" and sql.startswith(("!", "M!"), position):
                yield EXECUTABLE
            position = _end_of_comment(sql, position, nests=store == "postgres")
        elif found["quoted"]:
            yield QUOTED
        elif not found["comment"]:
            yield found[0].upper()


def _end_of_comment(sql: str, start: int, *, nests: bool) -> int:
    if not nests:
        end = sql.find("*/", start)
        return len(sql) if end < 0 else end + 2
    depth = 1
    for edge in COMMENT_EDGE.finditer(sql, start):
        depth += 1 if edge[0] == "/*" else -1
        if not depth:
            return edge.end()
    return len(sql)


def _classify_text(tokens: list[str], store: str) -> Kind:
    if EXECUTABLE in tokens:
        return "refused"
    statements = [text.split(" ") for part in " ".join(tokens).split(";") if (text := part.strip(" "))]
    kinds = [_classify_statement(words, store) for words in statements]
    if len(kinds) > 1:
        return "work" if set(kinds) <= {"work", "setting"} else "refused"
    return kinds[0] if kinds else "setting"


def _classify_statement(words: list[str], store: str) -> Kind:
    match words:
        case ["PREPARE", "TRANSACTION", *_] | ["COMMIT" | "ROLLBACK", "PREPARED", *_]:
            return "refused"
        case ["BEGIN", *rest] if store == "mysql":
            return "begin" if rest in ([], ["WORK"]) else "refused"
        case ["BEGIN", *_] | ["START", "TRANSACTION", *_]:
            return "begin"
        case ["ROLLBACK", *rest] if "TO" in rest:
            return "undo"
        case ["COMMIT" | "ROLLBACK" | "END" | "ABORT", *rest]:
            return "chain" if "AND CHAIN" in " ".join(rest) else "end"
        case ["SAVEPOINT" | "RELEASE", *_]:
            return "savepoint"
    if store == "mysql":
        return _classify_in_mysql(words)
    if store == "sqlite":
        return "setting" if words[0] == "PRAGMA" and WRITING_PRAGMAS.isdisjoint(words[:4]) else "work"
    # SET CONSTRAINTS runs deferred triggers, but only those of checked statements.
    return "setting" if words[0] in ("SET", "SHOW", "RESET") else "work"


def _classify_in_mysql(words: list[str]) -> Kind:
    if words[0] == "SET":
        # A quoted name could be `autocommit`.
        has_quoted_name = any(f"{QUOTED} {sign}" in " ".join(words) for sign in "=:")
        if has_quoted_name or not MYSQL_UNSAFE_SETTINGS.isdisjoint(words):
            return "refused"
    if words[0] in ("SET", "SHOW"):
        return "work" if "(" in words else "setting"
    is_work = words[0] in MYSQL_WORK or any(words[: len(start)] == start for start in MYSQL_LONG_WORK)
    return "work" if is_work else "refused"
