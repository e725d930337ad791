"""Checks that a client says why it waits when no node answers."""

import socket

from cluster import wait_until
from scenario import Skipped, scenario


@scenario
def wait_for_a_silent_cluster_logs_one_warning(test):
    # This port accepts connections, but never answers.
    silent = test.enter_context(socket.create_server(("127.0.0.1", 0)))
    context = test.cluster.write_context(endpoints=[f"127.0.0.1:{silent.getsockname()[1]}"])
    log = test.cluster.folder / f"{test.name}.log"
    log.touch()
    actor = test.actor(context, wrapper=["sh", "-c", 'exec "$@" 2>"$0"', str(log)])
    if actor.uses_grpc():
        raise Skipped("the Rust client fails after 10 s")
    calls = [actor.lock(test.name) for _ in range(5)]
    wait_until(lambda: "waiting for the cluster" in log.read_text(), "the client warns of the outage", 15)
    for call in calls:
        actor.cancel(call)
        call.fails_with()
    assert log.read_text().count("waiting for the cluster") == 1, log.read_text()
