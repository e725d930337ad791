"""Reads files and addresses as people save and type them (docs/reference/input.md)."""

import contextlib
import json
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

TEXT_BYTES_MAX = 4 << 20


def read_text(path: Path) -> str:
    """Reads a small file in UTF-8, without its byte order mark."""
    with path.open("rb") as file:
        content = file.read(TEXT_BYTES_MAX + 1)
    if len(content) > TEXT_BYTES_MAX:
        raise ValueError(f"{path} is larger than {TEXT_BYTES_MAX >> 20} MiB; check its path")
    # Without a byte order mark, UTF-16 can be valid UTF-8 in which every other character is NUL.
    if b"\0" not in content:
        with contextlib.suppress(UnicodeDecodeError):
            return content.decode("utf-8-sig")
    raise ValueError(f"{path} is not UTF-8 text; save it as UTF-8 (Windows PowerShell writes UTF-16 by default)")


def parse_context(text: str) -> Any:
    if not text.strip():
        raise ValueError("the file is empty; get a new context with `palisade access renew`")
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    except json.JSONDecodeError as error:
        if re.search(r"\}\s*\{", text):
            raise ValueError("it has more than one JSON object; keep only the newest object") from None
        raise ValueError("it has a trailing comma" if re.search(r",\s*[\]}]", text) else str(error)) from None


def certificates_of(pem: str) -> str:
    """Leaves out what is around the certificates. Python refuses a comment that isn't ASCII."""
    return "\n".join(re.findall(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----", pem)) or pem


def parse_endpoints(texts: Sequence[str], has_tls: bool) -> tuple[str, ...]:
    """Returns each address once, as host:port. `https://` needs `has_tls`, so that nobody who asks for TLS goes without it."""
    items = re.findall(r"[^,\s]+", texts if isinstance(texts, str) else ",".join(texts))
    endpoints = [re.sub("(?i)^https?://" if has_tls else "(?i)^http://", "", item).rstrip("/") for item in items]
    if not endpoints:
        raise ValueError("there are no endpoints: give at least one host:port")
    for endpoint in endpoints:
        match = re.fullmatch(r"(?:[\w.-]+|\[[\w:.%]+\]):(\d{1,5})", endpoint, re.ASCII)
        if not match or int(match[1]) > 65535:
            advice = "; TLS needs a context with an `authority`, so name one, or remove https://"
            raise ValueError(
                f"an endpoint must have the form host:port, but is {endpoint!r}"
                + (advice if endpoint.lower().startswith("https://") else "")
            )
    return tuple(dict.fromkeys(endpoints))
