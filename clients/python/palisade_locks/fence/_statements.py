"""Says what a text of SQL does to its transaction. clients/statement-rules.txt has the rules that all languages share."""

import functools
import re
from collections.abc import Iterator
from typing import Literal, cast

from ._statement_rules import RULES

Kind = Literal["work", "setting", "maintenance", "begin", "end", "chain", "undo", "savepoint", "refused"]

LETTER = r"A-Za-z_\x80-\U0010ffff"
COMMENT_EDGE = re.compile(r"/\*|\*/")
QUOTED_WORD = re.compile(r"""['"`\[](\w{1,32})['"`\]]""", re.ASCII)
# Settings of the server decide in which quotes a backslash escapes. Each reading lists these quotes.
READINGS = {"postgres": ["", "'"], "mysql": ["", "'", "'\""], "sqlite": [""]}


def _quoted(quote: str, escaping: str) -> str:
    body = rf"(?:[^{quote}\\]++|\\.?)*+" if quote in escaping else f"[^{quote}]*+"
    return f"{quote}{body}{quote}?"


@functools.cache
def _lexer(store: str, escaping: str) -> re.Pattern[str]:
    comment, *other_quotes = {
        "postgres": [r"--[^\n\r]*", rf"(?P<tag>\$(?:[{LETTER}][{LETTER}0-9]*)?\$).*?(?:(?P=tag)|\Z)"],
        "mysql": [r"(?:#|--(?=[\x00-\x20\x7f]|\Z))[^\n]*", _quoted("`", "")],
        "sqlite": [r"--[^\n]*|\ufeff", _quoted("`", ""), r"\[[^\]]*\]?"],
    }[store]
    quoted = "|".join([_quoted("'", escaping), _quoted('"', escaping), *other_quotes])
    parts = {"comment": comment, "block": r"/\*", "quoted": quoted, "other": rf"[{LETTER}][{LETTER}0-9$]*|[^\x00-\x20]"}
    return re.compile("|".join(f"(?P<{name}>{pattern})" for name, pattern in parts.items()), re.DOTALL)


@functools.cache
def _rules(store: str, trait: str = "") -> list[tuple[str, re.Pattern[str]]]:
    return [(name, re.compile(pattern, re.DOTALL)) for stores, name, pattern in RULES if store in stores and trait in ("", name)]


def _has_trait(trait: str, outline: str, store: str) -> bool:
    return any(pattern.match(outline) for _, pattern in _rules(store, trait))


def classify(sql: str, store: str) -> Kind:
    if _has_trait("ordinary", sql.lstrip(" \t\r\n")[:7].upper(), store) and ";" not in sql and "/*" not in sql:
        return "work"
    readings = READINGS[store] if "\\" in sql else [""]
    kinds = {_classify_all(list(_outlines(sql, store, escaping)), store) for escaping in readings}
    if len(kinds) == 1:
        return kinds.pop()
    return "work" if kinds <= {"work", "setting"} else "refused"


def first_word(sql: str, store: str) -> str:
    return next((token for token in _tokens(sql, store, "") if token != ";"), "")


def _classify_all(outlines: list[str], store: str) -> Kind:
    kinds = {cast(Kind, next(name for name, pattern in _rules(store) if pattern.match(outline))) for outline in outlines}
    if len(outlines) == 1:
        return kinds.pop()
    if kinds - {"work", "setting", "maintenance"} or any(_has_trait("alone", outline, store) for outline in outlines):
        return "refused"
    return "setting" if kinds <= {"setting"} else "work"


def _outlines(sql: str, store: str, escaping: str) -> Iterator[str]:
    is_in_body = False
    for outline in "".join(f"{token} " for token in _tokens(sql, store, escaping)).split("; "):
        if is_in_body and outline == "END ":
            is_in_body = False
        elif outline:
            is_in_body = is_in_body or _has_trait("body", outline, store)
            yield outline


def _tokens(sql: str, store: str, escaping: str) -> Iterator[str]:
    position = 0
    # In PostgreSQL, backslashes always escape in E'…', and in the strings that continue it.
    is_escape_string = False
    while found := _lexer(store, "'" if is_escape_string else escaping).search(sql, position):
        position = found.end()
        if found["block"]:
            if store == "mysql" and sql.startswith(("!", "M!"), position):
                yield "/*!"
            position = _end_of_comment(sql, position, nests=store == "postgres")
        elif found["quoted"]:
            is_escape_string = is_escape_string and sql[found.start()] == "'"
            word = QUOTED_WORD.fullmatch(found[0])
            yield f"'{word[1].upper()}" if word else "'"
        elif found["other"]:
            is_escape_string = store == "postgres" and sql.startswith(("E'", "e'"), found.start())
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
