"""Runs the client in real hosts, which fork, patch the standard library, and interrupt tasks."""

import contextlib
import http.client
import itertools
import os
import signal
import socket
import subprocess
import sys

import pytest
from celery import Celery
from cluster import wait_until
from support import HANG_SECONDS, ROOT, output_of, python, wait_for_queue, wait_for_release

# hosted.py has a TTL of 4 s, and a timeout of 1 s.
LONGER_THAN_TTL = 5
WAIT_SECONDS_MAX = 1 + 2
UWSGI = "uwsgi-core --plugin python3 --master --module hosted --need-app --http-socket fd://{}"
GUNICORN = f"{sys.executable} -m gunicorn hosted:application --timeout {HANG_SECONDS} --bind fd://{{}}"
SERVERS = {
    "uwsgi": UWSGI,
    "uwsgi with threads": f"{UWSGI} --threads 2",
    "gunicorn": GUNICORN,
    "gunicorn with preload": f"{GUNICORN} --preload",
    "gunicorn with gevent": f"{GUNICORN} --worker-class gevent",
    "gunicorn with preload and gevent": f"{GUNICORN} --preload --worker-class gevent",
}


@contextlib.contextmanager
def host(command, folder, **options):
    environment = os.environ | {"PYTHONPATH": f"{ROOT}:{ROOT / 'tests'}", "HOME": str(folder)}
    with subprocess.Popen(command.split(), cwd=folder, env=environment, start_new_session=True, **options) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def check_work(cluster, client, name, work):
    """`work` runs `hosted.work` in the host. On a busy machine, the cluster may not answer within the timeout."""

    def result_of(seconds):
        result, waited = work(seconds).split()
        assert float(waited) < WAIT_SECONDS_MAX
        return result != "UNAVAILABLE" and result

    assert wait_until(lambda: result_of(LONGER_THAN_TTL), "the cluster answers") == "done"
    with client.lock(name, timeout=45):
        assert wait_until(lambda: result_of(0), "the cluster answers") == "WAIT_TIMED_OUT"
        wait_for_queue(cluster, name, 0)


@pytest.mark.parametrize("server", SERVERS)
def test_requests_keep_their_locks_and_timeouts(cluster, client, name, tmp_path, server):
    def request(seconds):
        with contextlib.closing(http.client.HTTPConnection(*listener.getsockname(), timeout=HANG_SECONDS)) as connection:
            connection.request("GET", f"/{name}?{seconds}")
            return connection.getresponse().read().decode()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        with host(SERVERS[server].format(listener.fileno()), tmp_path, pass_fds=[listener.fileno()]):
            check_work(cluster, client, name, request)


def test_time_limits_of_celery_leave_no_lock(cluster, client, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    app = Celery(broker="filesystem://")
    app.conf.broker_transport_options = {"data_folder_in": ".", "data_folder_out": "outbox"}
    (tmp_path / "outbox").mkdir()
    results = (tmp_path / f"result-{number}" for number in itertools.count())

    def task(kind, *arguments, **options):
        result = next(results)
        app.send_task(kind, [name, *arguments, str(result)], **options)
        # This broker creates the file of a message before it writes it, and an empty one would end the worker.
        for message in (tmp_path / "outbox").iterdir():
            message.rename(tmp_path / message.name)
        return wait_until(lambda: result.exists() and result.read_text(), "the task has ended", HANG_SECONDS)

    command = f"{sys.executable} -m celery -A hosted_tasks worker --pool prefork -c 1 --without-mingle --without-gossip"
    with host(command, tmp_path):
        check_work(cluster, client, name, lambda seconds: task("work", seconds))
        for _ in range(3):
            assert task("repeat") == "interrupted"
            wait_for_release(cluster, name)


GEVENT = """
import sys
from gevent import monkey
if sys.argv[2] == "before the import":
    monkey.patch_all()
import ctypes, palisade_locks
client, name = palisade_locks.connect(ttl=4), sys.argv[1]
if sys.argv[2] == "after the first call":
    client.cluster_id()
    monkey.patch_all()
import gevent, gevent.event, threading

def work():
    with client.lock(name):
        gevent.sleep(0.05)

gevent.joinall([gevent.spawn(work) for _ in range(5)], raise_error=True)
with client.lock(name):
    waiter = gevent.spawn(work)
    ctypes.CDLL(None).sleep(5)
    gevent.sleep(0.1)
    waiter.kill()

hubs = gevent.event.AsyncResult()
client.lock(name + "/dropped").__enter__().on_lost(lambda: hubs.set(gevent.get_hub()))
assert hubs.get(timeout=60) is gevent.get_hub()
stop = threading.Event()
client.own_shards(name, 1, lambda shard: (gevent.sleep(0.1), stop.set()), stop=stop)
print("done")
"""


@pytest.mark.parametrize("moment", ["before the import", "after the first call"])
def test_gevent_stops_no_renewal_and_no_greenlet(cluster, name, moment):
    with python("-W", "ignore", "-c", GEVENT, name, moment) as process:
        output = output_of(process)
    assert output.endswith("done\n") and "Traceback" not in output, output
    assert not cluster.lock(name)["held"]


def test_child_of_a_fork_in_c_starts_its_own_engine(program):
    with program("""
        import time
        with client.lock(name) as held:
            # A thread that asks for the GIL at this moment would stop the child, whatever it does.
            sys.setswitchinterval(60)
            time.sleep(0.05)
            if ctypes.PyDLL(None).fork() == 0:
                with client.lock(name + "/child", timeout=60):
                    print(held.remaining, flush=True)
                os._exit(0)
            os.wait()
            held.check()
    """) as process:
        assert output_of(process) == "0.0\n"


SLOW_END_OF_THREAD = """
import ctypes, os, sys, types, palisade_locks
from palisade_locks._engine import engine
sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0)
libc, key = ctypes.CDLL(None), ctypes.c_uint()
# As OpenSSL does, this runs C code when the engine's thread ends, after its last line of Python.
libc.pthread_key_create(ctypes.byref(key), libc.usleep)
with palisade_locks.connect().lock(sys.argv[1]):
    engine().call(lambda: libc.pthread_setspecific(key, ctypes.c_void_p(500_000)))
print(len(os.listdir("/proc/self/task")))
"""


def test_master_of_uwsgi_has_no_ending_thread_when_it_forks(cluster, name):
    with python("-c", SLOW_END_OF_THREAD, name) as process:
        assert output_of(process) == "1\n"
