"""Checks that work for which no caller waits neither survives into a fork nor delays an exit."""

import socket
import textwrap
import time

import pytest
from cluster import free_port
from support import output_of, python

from palisade_locks._engine import EXIT_SECONDS

# Looking up the host `slow` takes 3 s. Connections to `silent` are accepted, but get no response.
SETUP = """
import asyncio, contextlib, logging, os, socket, sys, threading, time, types, palisade_locks
name, node = sys.argv[1:]
lookups, look_up = [], socket.getaddrinfo
def slow_lookup(host, *arguments, flags=0, **named):
    if host == "slow" and not flags:
        lookups.append("began")
        time.sleep(DELAY)
        lookups.append("ended")
        host = "127.0.0.1"
    return look_up(host, *arguments, flags=flags, **named)
socket.getaddrinfo, DELAY = slow_lookup, 3
slow = node.replace("127.0.0.1", "slow")
listener = socket.create_server(("127.0.0.1", 0))
silent = f"127.0.0.1:{listener.getsockname()[1]}"
"""
MASTER = 'sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0)\n'
COUNT_THREADS = '\nprint(len(os.listdir("/proc/self/task")))'
CALLS = {
    "early lookup": """
        palisade_locks.connect([node, slow]).cluster_id()
        assert not lookups
    """,
    "lookup of a hedged request": "palisade_locks.connect([slow, node]).cluster_id()",
    "abandoned check": """
        with contextlib.suppress(palisade_locks.PalisadeError):
            palisade_locks.connect([silent]).check("x", name, timeout=0.1)
    """,
    "canceled read": """
        with contextlib.suppress(TimeoutError):
            asyncio.run(asyncio.wait_for(palisade_locks.connect_async([silent]).holder(name), 0.1))
    """,
    "lock that reached no node": """
        with contextlib.suppress(palisade_locks.PalisadeError):
            palisade_locks.connect([silent]).lock(name, timeout=0.1).acquire()
    """,
    "slow log handler": """
        logging.getLogger("palisade_locks").addFilter(lambda record: time.sleep(0.5))
        with palisade_locks.connect().lock(name):
            palisade_locks._log.log.warning("slow")
    """,
    "comparison of nodes": """
        client = palisade_locks.connect([node, silent])
        detector = palisade_locks._slow_node.SlowNodeDetector(client._nodes.nodes)
        palisade_locks._engine.engine().call(lambda: detector._leave(is_abandoned=True))
        client.check("x", name)
    """,
    "observer that is kept": """
        observer = palisade_locks.connect().observe(name)
        next(observer)
    """,
    "shards": """
        async def main():
            owned = asyncio.Event()
            async def work(_):
                owned.set()
            member = asyncio.create_task(palisade_locks.connect_async().own_shards(name, 1, work))
            await owned.wait()
            member.cancel()
            await asyncio.wait([member])
        asyncio.run(main())
    """,
}


def output(cluster, name, *parts):
    code = SETUP + "".join(map(textwrap.dedent, parts))
    with python("-W", "ignore::DeprecationWarning", "-c", code, name, cluster.endpoints[0]) as process:
        return output_of(process)


@pytest.mark.parametrize("call", CALLS)
def test_master_of_uwsgi_has_one_thread_after_a_call(cluster, name, call):
    assert output(cluster, name, MASTER, CALLS[call], COUNT_THREADS) == "1\n"


def test_fork_waits_for_an_early_lookup(cluster, name):
    code = """
        DELAY, palisade_locks._helper_threads.BUSY_SECONDS = 1, 60
        palisade_locks.connect([node, slow]).cluster_id()
        if os.fork() == 0:
            print(*lookups)
        else:
            os.wait()
    """
    assert output(cluster, name, code) == "began ended\n"


@pytest.mark.parametrize("trouble", ["closed port", "no handshake"])
def test_lock_that_reached_no_node_does_not_delay_the_exit(cluster, name, trouble):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = free_port() if trouble == "closed port" else listener.getsockname()[1]
        code = f"""
            with contextlib.suppress(palisade_locks.PalisadeError):
                palisade_locks.connect(["127.0.0.1:{port}"]).lock(name, timeout=0.1).acquire()
            print(time.monotonic())
        """
        ended = float(output(cluster, name, code).splitlines()[0])
    assert time.monotonic() - ended < EXIT_SECONDS / 2


def test_calls_work_when_an_agent_replaces_the_socket_class(cluster, name):
    code = """
        class Traced(socket.socket):
            def connect(self, address):
                print("traced")
                return super().connect(address)
        socket.socket = Traced
        with palisade_locks.connect().lock(name):
            print("held")
    """
    assert set(output(cluster, name, code).split()) == {"traced", "held"}


def test_calls_bypass_the_fake_sockets_of_an_http_mock(cluster, name):
    wrong_name = cluster.write_context(server_name="other.example")
    code = f"""
        import _socket, ssl
        class Fake:
            pass
        socket.socket = socket.getaddrinfo = ssl.SSLContext = Fake
        socket.socketpair = _socket.socketpair
        with palisade_locks.connect().lock(name):
            print("held")
        try:
            palisade_locks.connect(context="{wrong_name}").holder(name)
        except palisade_locks.PalisadeError as error:
            print(error.name)
    """
    assert output(cluster, name, code) == "held\nTLS_FAILED\n"


def test_blocked_sockets_cause_only_one_error(cluster, name):
    code = """
        def refuse():
            raise RuntimeError("blocked")

        socket.socketpair, sys.unraisablehook = refuse, print
        with contextlib.suppress(RuntimeError):
            palisade_locks.connect().lock(name).acquire()
        import gc
        gc.collect()
    """
    assert output(cluster, name, code) == ""
