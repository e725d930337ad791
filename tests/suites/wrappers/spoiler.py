"""A relay between a pool and its database that makes one statement fail, or resets its connection."""

import contextlib
import socket
import struct
import threading


class Spoiler(contextlib.AbstractContextManager):
    """Listens on `port` of 127.0.0.1, and forwards each connection to the database."""

    def __init__(self, database_port):
        self._database = ("127.0.0.1", database_port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._trigger = None
        self._replacement = None
        self._is_armed = False
        self.has_spoiled = False
        # If this is set, the next request gets a TCP reset instead of a response, which clears it.
        self.must_reset = False
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def __exit__(self, *_):
        # Closing alone wouldn't interrupt `accept`.
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def replace_once(self, old, new, after):
        """Replaces the first `old` that follows the statement `after`. Both texts must have the same length."""
        self._replacement = (old.encode(), new.encode())
        self._trigger = after.encode()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client, socket.create_connection(self._database) as database:
            responses = threading.Thread(target=_copy, args=(database, client), daemon=True)
            responses.start()
            with contextlib.suppress(OSError):
                while data := client.recv(65536):
                    if self.must_reset:
                        self.must_reset = False
                        _reset(client)
                        break
                    database.sendall(self._spoil(data))
            with contextlib.suppress(OSError):
                database.shutdown(socket.SHUT_RDWR)
            responses.join()

    def _spoil(self, data):
        if self._trigger is None or self.has_spoiled:
            return data
        self._is_armed = self._is_armed or self._trigger in data
        old, new = self._replacement
        if not self._is_armed or old not in data:
            return data
        self.has_spoiled = True
        return data.replace(old, new)


def _reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def _copy(source, destination):
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
    with contextlib.suppress(OSError):
        destination.shutdown(socket.SHUT_RDWR)
