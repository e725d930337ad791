"""Reaches the nodes while a library such as HTTPretty or Mocket has replaced Python's sockets with fakes.

Tests use these libraries to mock other services, and an event loop can't use their fakes. A subclass of the real socket, as tracing
agents and proxies install it, stays in effect.
"""

import _socket
import socket
import ssl
from typing import Any

from ._threads import unpatched


def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
    create = _original(_socket.socket, "socket") if _is_faked() else unpatched(socket, "socket")
    new: socket.socket = create(family, kind, protocol)
    return new


def look_up(host: str, port: str, flags: int) -> list[Any]:
    if _is_faked():
        return list(_socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM, 0, flags))
    return list(unpatched(socket, "getaddrinfo")(host, port, type=socket.SOCK_STREAM, flags=flags))


def new_tls(authority: str) -> ssl.SSLContext:
    """Returns client settings that trust only these certificates."""
    base = vars(ssl)["_SSLContext"]
    if not _is_fake(ssl.SSLContext, base):
        return ssl.create_default_context(cadata=authority)
    # This protocol requires a valid certificate for the host name.
    tls: ssl.SSLContext = _original(base, "ssl")(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=authority)
    return tls


def _is_faked() -> bool:
    return _is_fake(unpatched(socket, "socket"), _socket.socket)


def _is_fake(kind: object, base: type) -> bool:
    return isinstance(kind, type) and not issubclass(kind, base)


def _original(base: type, module: str) -> Any:
    """Returns the standard library's subclass of a class that is written in C. The mock may be older than this module."""
    subclasses: list[type] = base.__subclasses__()
    return next(kind for kind in subclasses if kind.__module__ == module)
