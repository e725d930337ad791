"""Prepares Markdown pages for a package. A link to a file that the package lacks becomes plain text.

    pages.py manual FOLDER            copies the manual, and the files for users that it links to
    pages.py readme PAGE [PATH...]    prints a page for a package that has only these files and folders beside it

The project has no public address, so the plain text names the path in the repository.
"""

import os
import re
import shutil
import sys
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path
from urllib.parse import unquote

REPOSITORY = Path(__file__).resolve().parents[1]
ALWAYS = ["README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE-*", "deploy", "docs", "clients/*.md", "clients/*/*.md"]
# `*` also matches slashes here.
IF_LINKED = ["*.md", "examples/*", "*/examples/*", "*.proto", "*.sql", "*.lua", "*.d.ts"]
# These files are for contributors, or are the output of a build.
NEVER = ["ARCHITECTURE.md", "CONTRIBUTING.md", "tests/*", "*/tests/*", "*/conformance/*", "*/node_modules/*", "*/__pycache__/*"]
# Code comes first, because it can look like a link.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`]*`|!?\[(?P<label>(?:`[^`]*`|[^\[\]`])*)\]\((?P<target>[^\s)]+)\)", re.DOTALL)


def target_of(page: Path, match: re.Match[str]) -> Path | None:
    """Returns the file or folder of a relative link. Code, addresses and links within the page have none."""
    target = (match["target"] or "").partition("#")[0]
    return Path(os.path.normpath(page.parent / unquote(target))) if target and ":" not in target else None


def files_in(path: Path) -> list[Path]:
    return [path] if path.is_file() else [file for file in path.rglob("*") if file.is_file()]


def matches(file: Path, patterns: list[str]) -> bool:
    return any(fnmatch(os.path.relpath(file, REPOSITORY), pattern) for pattern in patterns)


def linked_files(page: Path) -> Iterator[Path]:
    for match in CODE_OR_LINK.finditer(page.read_text()):
        if target := target_of(page, match):
            yield from (file for file in files_in(target) if file.is_relative_to(REPOSITORY) and matches(file, IF_LINKED))


def files_of_manual() -> set[Path]:
    pending = [file for pattern in ALWAYS for path in REPOSITORY.glob(pattern) for file in files_in(path)]
    found: set[Path] = set()
    while pending:
        file = pending.pop()
        if file not in found and not matches(file, NEVER):
            found.add(file)
            pending.extend(linked_files(file) if file.suffix == ".md" else [])
    return found


def without_dead_links(page: Path, packaged: set[Path]) -> str:
    def replace(match: re.Match[str]) -> str:
        target = target_of(page, match)
        if target is None or target in packaged:
            return match[0]
        path = os.path.relpath(target, REPOSITORY)
        is_named = match["label"].strip("`/") in (path, target.name)
        return f"`{path}` in the repository" if is_named else f"{match['label']} (`{path}` in the repository)"

    return CODE_OR_LINK.sub(replace, page.read_text())


def with_folders(files: set[Path], root: Path) -> set[Path]:
    return files | {folder for file in files for folder in file.parents if folder.is_relative_to(root)}


def copy_manual(folder: Path) -> None:
    files = files_of_manual()
    packaged = with_folders(files, REPOSITORY)
    for file in files:
        copy = folder / file.relative_to(REPOSITORY)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if file.suffix == ".md":
            copy.write_text(without_dead_links(file, packaged))
        else:
            shutil.copyfile(file, copy)


def print_readme(page: Path, *paths: Path) -> None:
    files = {file for path in paths for file in files_in(path)}
    sys.stdout.write(without_dead_links(page, with_folders(files, page.parent)))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["manual", folder]:
            copy_manual(Path(folder))
        case ["readme", page, *paths]:
            print_readme(Path(page).resolve(), *(Path(path).resolve() for path in paths))
        case _:
            sys.exit(__doc__)
