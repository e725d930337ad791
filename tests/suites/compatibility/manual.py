"""Reads the user documentation of the last release, which defines what programs may rely on."""

import functools
import re

from releases import LAST, source

PATTERNS = ["README.md", "docs/**/*.md", "clients/**/*.md", "examples/README.md", "crates/client/README.md", "crates/fence/**/*.md"]
BLOCK = re.compile(r"^ *```(\w*).*\n((?:.*\n)*?) *```$", re.MULTILINE)


def page(path):
    return (source(LAST) / path).read_text()


@functools.cache
def pages():
    paths = (path.relative_to(source(LAST)) for pattern in PATTERNS for path in sorted(source(LAST).glob(pattern)))
    return [page(path) for path in paths if not path.is_relative_to("docs/internals")]


def blocks(text, *languages):
    return [code for language, code in BLOCK.findall(text) if language in languages]


def spans(text):
    """Returns the inline code of a page's prose and tables."""
    return re.findall(r"`([^`]+)`", BLOCK.sub("", text))


def rows(path):
    """Returns the cells of each table row on a page that starts with code."""
    return [line[2:-2].split(" | ") for line in page(path).splitlines() if line.startswith("| `")]
