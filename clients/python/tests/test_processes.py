"""Checks programs that fork, exit, are interrupted, or block the interpreter."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import break_lock, output_of, run, wait_for_queue, wait_for_release

from palisade_locks import LockLost


def test_forked_child_has_only_its_own_locks(program):
    with program("""
        with client.lock(name) as held:
            if os.fork() == 0:
                try:
                    held.check()
                except palisade_locks.LockLost as lost:
                    with client.lock(name + "/child"):
                        print(lost.name, held.remaining)
                sys.exit()
            os.wait()
            held.check()
            print(client.holder(name).token == held.token)
    """) as process:
        assert output_of(process) == "FORKED 0.0\nTrue\n"


def test_forked_child_leaves_pooled_tls_connections_intact(program):
    # The child must have closed its copies of the sockets (file descriptor -1). The parent's connection must still work (200).
    with program("""
        client.holder(name)
        engine = palisade_locks._engine.engine()
        if os.fork() == 0:
            print({inherited.fileno() for inherited in engine.pool._sockets})
            del engine
            gc.collect()
            client.holder(name)
            sys.exit()
        os.wait()
        response = engine.submit(engine.pool._idle[-1].post("get_status", b'{"local": true}'))
        response.wait()
        print(response.get()[0])
    """) as process:
        assert output_of(process) == "{-1}\n200\n"


def test_forked_workers_can_use_an_inherited_client(program):
    with program("""
        def work(_):
            with client.lock(name) as held:
                assert held.client.endswith(f"/{os.getpid()}")
                return held.token
        work(0)
        with multiprocessing.get_context("fork").Pool(4) as pool:
            print(len(set(pool.map(work, range(12)))))
    """) as process:
        assert output_of(process) == "12\n"


def test_ctrl_c_ends_a_wait(cluster, client, name, program):
    with client.lock(name), program("with client.lock(name): pass") as process:
        wait_for_queue(cluster, name, 1)
        process.send_signal(signal.SIGINT)
        assert "KeyboardInterrupt" in output_of(process, -signal.SIGINT)
        wait_for_queue(cluster, name, 0)


@pytest.mark.parametrize("end, code", [("sys.exit(3)", 3), ("1 / 0", 1), ("signal.raise_signal(2)", -2)])
def test_exiting_program_releases_its_lock(cluster, name, program, end, code):
    with program(f"with client.lock(name): print('held'); {end}") as process:
        assert output_of(process, code).startswith("held")
    wait_for_release(cluster, name)


def test_exit_ends_waits_of_daemon_threads_but_keeps_holds(cluster, name, program):
    with program("""
        is_working = threading.Event()
        @client.lock(name)
        def work():
            is_working.set()
            threading.Event().wait()
        for _ in range(2):
            threading.Thread(target=work, daemon=True).start()
        is_working.wait()
        sys.stdin.read()
    """) as process:
        wait_for_queue(cluster, name, 1)
        assert output_of(process) == ""
    wait_for_queue(cluster, name, 0)
    assert cluster.lock(name)["held"]


def test_thread_resolves_names_after_the_main_thread_ends(cluster, program):
    endpoints = [endpoint.replace("127.0.0.1", "localhost") for endpoint in cluster.endpoints]
    with program(f"""
        def work():
            threading.main_thread().join()
            with palisade_locks.connect({endpoints}, ttl=60).lock(name):
                print("held")
        client.holder(name)
        threading.Thread(target=work).start()
    """) as process:
        assert output_of(process) == "held\n"


def test_blocking_the_interpreter_loses_the_lock(program):
    # A C function that is called through `PyDLL` keeps the GIL, so the client's background thread can't renew the lease.
    with program("""
        with palisade_locks.connect(ttl=3).lock(name) as held:
            ctypes.PyDLL(None).sleep(3)
            assert held.remaining == 0
    """) as process:
        assert "LockLost: NOT_RENEWED" in output_of(process, 1)


def test_thread_cannot_wait_for_itself(client, name):
    with client.lock(name), pytest.raises(RuntimeError, match="already holds"), client.lock(name):
        pass


def test_block_can_end_in_another_thread(cluster, client, name):
    lock = client.lock(name)
    held = lock.__enter__()
    with ThreadPoolExecutor() as pool:
        pool.submit(lock.__exit__, None, None, None).result()
    wait_for_release(cluster, name)
    with pytest.raises(LockLost, match="RELEASED"):
        held.check()


def test_end_of_the_block_reveals_a_broken_lock(cluster, client, name):
    with pytest.raises(LockLost):
        # Try several times. If a slow node makes the client repeat its `unlock`, the second response may not mention the loss.
        for _ in range(20):
            with client.lock(name) as held:
                break_lock(cluster, held)


def test_interleaved_generators_release_their_own_slots(client, name):
    semaphore = client.lock(name, capacity=2)

    def dependency():
        with semaphore as held:
            yield held

    first, second = dependency(), dependency()
    finished, working = next(first), next(second)
    first.close()
    assert working.remaining and not finished.remaining
    second.close()


def test_decorator_refuses_functions_that_run_later(client, name):
    async def coroutine():
        pass

    for function in (coroutine, lambda: (yield)):
        with pytest.raises(TypeError, match="after the release"):
            client.lock(name)(function)


BLOCKED_LOG = """
import logging, threading, palisade_locks
from palisade_locks.fence import Fence, FenceError, Reporter
is_blocked = threading.Event()
class Blocked(logging.Handler):
    def handle(self, record):
        is_blocked.set()
        threading.Event().wait()
logging.getLogger("palisade_locks").addHandler(Blocked())
client = palisade_locks.connect(ttl=60)
# The cluster refuses this name of a resource, so the report ends with a warning.
fence = Fence("other", cluster=client.cluster_id(), reporter=Reporter(client, "x" * 1000))
with client.lock("blocked-log") as held:
    try:
        with fence.step(held):
            pass
    except FenceError:
        is_blocked.wait()
with client.lock("blocked-log", timeout=0):
    print("released")
"""


def test_blocked_log_handler_delays_no_release(cluster):
    assert run("-c", BLOCKED_LOG) == "released\n"
