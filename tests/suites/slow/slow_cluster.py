"""A cluster whose links between nodes and whose disks can be made slow while it runs."""

import contextlib
import glob
import json
import os
import queue
import socket
import subprocess
import threading
import time
from pathlib import Path

from cluster import NODES, PROGRAM, Cluster, free_port

BUILT = Path(os.environ["PALISADE_BUILT"])
# As in a router, the bytes on their way are limited. This is the number of reads, of up to 16 KiB each.
QUEUE_MAX = 16


def in_thread(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def address_of(text):
    host, port = text.split(":")
    return host, int(port)


class Relay:
    """Passes connections on to a node, as slowly as the cluster says."""

    def __init__(self, cluster, node):
        self.cluster, self.node, self.address = cluster, node, f"127.0.0.1:{free_port()}"
        self.listener = socket.create_server(address_of(self.address))
        in_thread(self._accept)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                caller = self.listener.accept()[0]
                if self.cluster.takes_new_connections:
                    in_thread(self._serve, caller)
                else:
                    caller.close()

    def _serve(self, caller):
        ends = {self.node, self.cluster.owner_of(caller.getpeername()[1])}
        # The handshake of TCP takes a round trip, too.
        time.sleep(self.cluster.round_trip_of(ends))
        target = address_of(self.cluster.peers[self.node])
        with caller, contextlib.suppress(OSError), socket.create_connection(target) as node:
            for end in caller, node:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            in_thread(self._copy, caller, node, ends)
            self._copy(node, caller, ends)

    def _copy(self, source, sink, ends):
        on_the_way = queue.Queue(QUEUE_MAX)
        in_thread(self._read, source, on_the_way, ends)
        with contextlib.suppress(OSError):
            for due, data in iter(on_the_way.get, None):
                time.sleep(max(0, due - time.monotonic()) + len(data) / self.cluster.bytes_per_second)
                sink.sendall(data)
                if sink.getpeername() == address_of(self.cluster.peers[self.node]):
                    self.cluster.received[self.node].append(len(data))
            sink.shutdown(socket.SHUT_RDWR)

    def _read(self, source, on_the_way, ends):
        with contextlib.suppress(OSError):
            while data := source.recv(16 << 10):
                on_the_way.put((time.monotonic() + self.cluster.round_trip_of(ends) / 2, data))
        on_the_way.put(None)


class SlowCluster(Cluster):
    """Times are in seconds. `bytes_per_second` is the limit for each direction of a connection."""

    def __init__(self, *options):
        super().__init__(*options, has_fast_timers=True)
        self.round_trip, self.bytes_per_second = 0, float("inf")
        # For each node, the sizes of the writes on the connections that others have opened to it.
        self.received = [[] for _ in NODES]
        # If this is a node, only its links are slow.
        self.distant = None
        self.takes_new_connections = True
        self._relays = [Relay(self, node) for node in NODES]
        self.advertised = [relay.address for relay in self._relays]
        self.launcher = ["env", f"LD_PRELOAD={BUILT}/slow_flush.so", f"FLUSH_MS_FILE={self.folder}/flush-ms"]

    def __exit__(self, *error):
        print(self.logs())
        super().__exit__(*error)
        for relay in self._relays:
            relay.close()

    def slow_down(self, round_trip=0, flush=0):
        self.round_trip = round_trip
        (self.folder / "flush-ms").write_text(str(round(flush * 1000)))

    def round_trip_of(self, ends):
        return self.round_trip if self.distant in {None, *ends} else 0

    def owner_of(self, port):
        """Returns the node that has opened the connection from this port, or `None` if it has ended."""
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{port:04X}")}
        for node, process in list(self._processes.items()):
            for file in glob.glob(f"/proc/{process.pid}/fd/*"):
                with contextlib.suppress(OSError):
                    if os.readlink(file) in sockets:
                        return node
        return None

    def report(self, command):
        """Returns the JSON output of `status` or `doctor`, whatever the exit code is."""
        result = subprocess.run([PROGRAM, command, "-o", "json"], env=self.environment, capture_output=True, timeout=60)
        return json.loads(result.stdout or '{"state": "unknown", "problems": []}')

    def restart_with(self, options):
        for node in NODES:
            self.kill(node)
            self.options[node] += options
        for node in NODES:
            self.start(node)
        self.wait_ready()
