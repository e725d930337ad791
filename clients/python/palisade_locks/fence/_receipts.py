"""Tells worker processes which holds their parent has released cleanly.

The parent has one temporary file, with one byte for each hold that it has sent to a worker. Only that byte confirms a release. A
worker that can't read it, for example because the parent has died, keeps the hold's token.
"""

import contextlib
import dataclasses
import functools
import itertools
import os
import secrets
from collections.abc import Iterator
from multiprocessing.util import get_temp_dir

from .._held import Held
from ._holds import Hold, is_inherited, notes_of, when_released

RELEASED = b"R"
# The key in the notes of a hold.
NOTE = "receipt"


@dataclasses.dataclass(frozen=True)
class Receipt:
    path: str
    offset: int

    def confirm(self) -> None:
        with contextlib.suppress(OSError), open(os.open(self.path, os.O_WRONLY | os.O_CREAT, 0o600), "wb", buffering=0) as file:
            file.seek(self.offset)
            file.write(RELEASED)

    def is_confirmed(self) -> bool:
        with contextlib.suppress(OSError), open(self.path, "rb", buffering=0) as file:
            file.seek(self.offset)
            return file.read(1) == RELEASED
        return False


def receipt_of(held: Hold) -> Receipt | None:
    """Returns the same receipt for all tasks of a hold, or `None` if nobody could confirm its release."""
    notes = notes_of(held)
    if NOTE not in notes and isinstance(held, Held) and not is_inherited(held):
        with contextlib.suppress(OSError):
            path, offsets = _file_of(os.getpid())
            receipt = Receipt(path, next(offsets))
            if notes.setdefault(NOTE, receipt) is receipt:
                when_released(held, receipt.confirm)
    return notes.get(NOTE)


@functools.cache
def _file_of(_process: int) -> tuple[str, Iterator[int]]:
    # The directory is private, and multiprocessing removes it at exit, after it has waited for the workers.
    return os.path.join(get_temp_dir(), f"palisade-{secrets.token_hex(8)}"), itertools.count()
