"""Forwards TCP connections to the nodes, so that a scenario can count them, close them, and hold back responses."""

import contextlib
import socket
import threading
import time


class Relay:
    """Listens on one port for each target ("host:port"). `endpoints` has these addresses, in the order of the targets."""

    def __init__(self, targets, host="127.0.0.1", port=0):
        # A change to this list applies to new connections.
        self.targets = list(targets)
        # The seconds by which responses are delayed, by target.
        self.delays = {}
        self._passes_handshakes = threading.Event()
        self._passes_handshakes.set()
        # For each connection that is being forwarded, the index of its target and its start.
        self._forwarded = {}
        # All connections that clients have ever opened, including closed ones.
        self.connections = []
        self._dropped = set()
        self._passes_responses = threading.Event()
        self._passes_responses.set()
        self.endpoints = []
        for index in range(len(targets)):
            listener = socket.create_server((host, port))
            self.endpoints.append(f"{host}:{listener.getsockname()[1]}")
            threading.Thread(target=self._accept, args=(listener, index), daemon=True).start()

    @contextlib.contextmanager
    def responses_held_back(self):
        """Lets requests reach the nodes, but delivers their responses only after the block."""
        self._passes_responses.clear()
        try:
            yield
        finally:
            self._passes_responses.set()

    @contextlib.contextmanager
    def handshakes_held_back(self):
        """Accepts new connections, but forwards them only after the block, like a node that is swamped with handshakes."""
        self._passes_handshakes.clear()
        try:
            yield
        finally:
            self._passes_handshakes.set()

    def settled_targets(self):
        """Returns the indexes of the targets with a connection that has been open for a second."""
        return {index for index, began in list(self._forwarded.values()) if time.monotonic() - began > 1}

    def close_connections(self):
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def drop_connections(self):
        """Silently drops all data on the present connections, like a NAT that has lost its table."""
        self._dropped.update(self.connections)

    def _accept(self, listener, index):
        while True:
            client, _ = listener.accept()
            self.connections.append(client)
            threading.Thread(target=self._serve, args=(client, index), daemon=True).start()

    def _serve(self, client, index):
        self._passes_handshakes.wait()
        self._forwarded[client] = index, time.monotonic()
        self._forward(client, self.targets[index])
        del self._forwarded[client]

    def _forward(self, client, target):
        with contextlib.suppress(OSError), client, socket.create_connection(tuple(target.split(":"))) as node:

            def is_open():
                return client not in self._dropped

            def passes_response():
                if target in self.delays:
                    time.sleep(self.delays[target])
                return self._passes_responses.wait() and is_open()

            responses = threading.Thread(target=_copy, args=(node, client, passes_response), daemon=True)
            responses.start()
            _copy(client, node, is_open)
            responses.join()


def _copy(source, destination, passes):
    """Forwards data until one side closes. It calls `passes` before each write, which can hold the data back or drop it."""
    with contextlib.suppress(OSError):
        destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            if passes():
                destination.sendall(data)
    with contextlib.suppress(OSError):
        if passes():
            destination.shutdown(socket.SHUT_RDWR)
