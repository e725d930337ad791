"""Reads and writes the record of a job that runs once: a JSON list of the keys that have succeeded, the oldest first."""

import json
import unicodedata

from ._errors import PalisadeError

KEYS_MAX = 32
KEY_BYTES_MAX = 100
RECORD_BYTES_MAX = 4096


def checked_key(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"the key must be a str, but is {key!r}")
    # An unset variable would otherwise make the job run once and never again.
    if not key.strip():
        raise PalisadeError("BAD_ARGUMENT", "the key is empty")
    if any(unicodedata.category(character) in ("Cc", "Cs") for character in key):
        raise PalisadeError("BAD_ARGUMENT", "the key has a line break, another control character, or a surrogate")
    if len(key.encode()) > KEY_BYTES_MAX:
        raise PalisadeError("BAD_ARGUMENT", f"the key must have at most {KEY_BYTES_MAX} bytes, but has {len(key.encode())}")
    return key


def label(key: str) -> str:
    """Returns the metadata from which the cluster learns the key of a run."""
    return f"\npalisade-once: {checked_key(key)}"


def parse_keys(name: str, checkpoint: str) -> list[str]:
    try:
        keys = json.loads(checkpoint or "[]")
        # JSON can spell half a character, which couldn't be saved again.
        _compact(keys).encode()
    except (ValueError, RecursionError):
        keys = None
    if not isinstance(keys, list) or not all(isinstance(key, str) for key in keys):
        raise PalisadeError("BAD_ARGUMENT", f"the checkpoint of {name} doesn't come from `once`", "Use another lock.")
    return keys


def with_key(keys: list[str], key: str) -> str:
    """Returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept."""
    kept = [*keys, key][-KEYS_MAX:]
    while len(_compact(kept).encode()) > RECORD_BYTES_MAX:
        kept.pop(0)
    return _compact(kept)


def _compact(keys: object) -> str:
    return json.dumps(keys, ensure_ascii=False, separators=(",", ":"))
