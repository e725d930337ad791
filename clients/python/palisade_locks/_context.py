"""Finds and reads the context: the endpoints of a cluster, the authority of its certificates, and a credential."""

import os
import re
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ._errors import PalisadeError
from ._input import certificates_of, parse_context, parse_endpoints, read_text
from ._sockets import new_tls

TEXT_FIELDS = ("authority", "server_name", "token", "token_file", "certificate_file", "key_file")

# The contexts of the clusters that this process has started with `local_cluster`. A test may always choose one of them.
local_contexts: set[Path] = set()


@dataclass(frozen=True)
class Context:
    endpoints: tuple[str, ...]
    path: Path | None = None
    authority: str | None = field(default=None, repr=False)
    server_name: str | None = None
    token: str | None = field(default=None, repr=False)
    certificate_file: Path | None = None
    key_file: Path | None = None

    def tls(self) -> ssl.SSLContext | None:
        """Returns settings that trust only the context's authority, or `None` for a context without TLS."""
        if self.authority is None:
            return None
        tls = new_tls(certificates_of(self.authority))
        if self.certificate_file and self.key_file:
            # OpenSSL reads these files by itself, but has no size limit and doesn't explain a wrong encoding.
            read_text(self.certificate_file)
            read_text(self.key_file)
            # Without a password, OpenSSL would ask at the terminal if the key is encrypted.
            tls.load_cert_chain(self.certificate_file, self.key_file, password="")
        return tls

    def read_again(self) -> "Context":
        """Reads the file again to pick up a new credential. Returns `self` if the file is unusable: it may be half written."""
        try:
            current = replace(read(self.path), endpoints=self.endpoints) if self.path else self
        except PalisadeError:
            return self
        # Never switch from TLS to plain text. Anybody on the network could then read session keys and forge responses.
        return self if self.authority and not current.authority else current


def find(named: str | os.PathLike[str] | None, endpoints: Sequence[str] | None) -> Context:
    """Returns the context from the first of these sources that is set.

    1. `named` or PALISADE_CONTEXT, which is a name or a path. `endpoints` replaces the endpoints of that context.
    2. `endpoints` or PALISADE_ENDPOINTS, without TLS.
    3. The context that the user has selected, which is current.json in the configuration folder.
    4. 127.0.0.1:7170, without TLS.

    PALISADE_TEST_CLUSTER is the path of a context that replaces all of these, so that a test can't reach a real cluster.
    """
    named = named or os.environ.get("PALISADE_CONTEXT")
    test_context = os.environ.get("PALISADE_TEST_CLUSTER")
    if test_context and not (named and Path(named) in local_contexts):
        return read(Path(test_context))
    base = os.environ.get("XDG_CONFIG_HOME", "")
    folder = Path(base if os.path.isabs(base) else os.path.expanduser("~/.config"), "palisade")
    if named:
        if str(named).lstrip().startswith("{"):
            # Treating the JSON as a path would cause an error that prints it, including the access token.
            raise PalisadeError("BAD_CONTEXT", "the context was given as JSON", "Give its name or path instead of its content.")
        is_name = isinstance(named, str) and not re.search(r"[/.\\]", named)
        context = read(folder / f"{named}.json" if is_name else Path(named))
        return replace(context, endpoints=parse_endpoints(endpoints, bool(context.authority))) if endpoints else context
    if endpoints := endpoints or os.environ.get("PALISADE_ENDPOINTS"):
        return Context(parse_endpoints(endpoints, False))
    if os.path.exists(selected := folder / "current.json"):
        # Remember the target of the link. Otherwise `read_again` would switch clusters when the user selects another context.
        return read(folder / selected.readlink() if selected.is_symlink() else selected)
    return Context(("127.0.0.1:7170",))


def read(path: Path) -> Context:
    # Don't resolve symbolic links. Kubernetes updates a mounted secret by changing a link, and `read_again` must see that.
    path = path.absolute()
    try:
        context = _parse(path, parse_context(read_text(path)))
        context.tls()
        return context
    except (OSError, ValueError, TypeError) as error:
        # Raise outside this block, so that `error` isn't chained. A JSON error holds the whole file, including the access token.
        reason = str(error)
    raise PalisadeError("BAD_CONTEXT", f"could not use the context {path}: {reason}", "Correct it, or choose another context.")


def _parse(path: Path, fields: Any) -> Context:
    if not isinstance(fields, dict) or not isinstance(endpoints := fields.pop("endpoints", None), list) or not endpoints:
        raise ValueError("it must be a JSON object with a list of `endpoints`")
    for name, value in fields.items():
        if name not in TEXT_FIELDS:
            raise ValueError(f"the field `{name}` is unknown")
        # With an empty authority, Python would trust the authorities of the system.
        if value == "" or not isinstance(value, str | None):
            raise ValueError(f"`{name}` must be a text that isn't empty")
    fields |= {name: path.parent / value for name, value in fields.items() if value and name.endswith("_file")}
    if token_file := fields.pop("token_file", None):
        if fields.get("token"):
            raise ValueError("it has both `token` and `token_file`")
        fields["token"] = read_text(token_file).strip()
    context = Context(parse_endpoints(endpoints, bool(fields.get("authority"))), path, **fields)
    if context.token is not None and not re.fullmatch("[!-~]+", context.token):
        raise ValueError("the access token must be one word of printable ASCII characters")
    if (context.token or context.certificate_file) and not context.authority:
        raise ValueError("a credential is only sent over TLS, so it needs the cluster's CA certificate as `authority`")
    if bool(context.certificate_file) != bool(context.key_file):
        raise ValueError("a client certificate needs both `certificate_file` and `key_file`")
    return context
