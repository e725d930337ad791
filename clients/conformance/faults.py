"""Makes a proxy lose, refuse, delay and repeat calls at random."""

import json
import random
import threading
import time
from collections import Counter

from proxies import Handler
from releases import refuse_releases

# The share of the calls that get a fault.
FAULT_SHARE = 0.25


class FaultyHandler(Handler):
    """Closes the connection if the status of an answer is 0."""

    def respond(self, answer):
        if answer[0]:
            super().respond(answer)
        else:
            self.close_connection = True


def problem(status, title):
    return status, json.dumps({"title": title, "detail": "the test has planted this error"})


def lose_request(_):
    return 0, ""


def lose_response(connection):
    connection.forward(connection.fields)
    return 0, ""


def replace_response(connection):
    connection.forward(connection.fields)
    return 502, "<html>bad gateway</html>"


def cut_response(connection):
    status, body = connection.forward(connection.fields)
    return status, body[: len(body) // 2]


def delay_response(connection):
    answer = connection.forward(connection.fields)
    time.sleep(0.2)
    return answer


def deliver_late(connection):
    """The request reaches the cluster after the client has repeated it, and maybe after its release."""
    late = threading.Timer(0.5, connection.server.cluster.request, (0, connection.path, connection.fields))
    late.daemon = True
    late.start()
    return 504, "<html>gateway timeout</html>"


def overload(_):
    return problem(429, "OVERLOADED")


def deny(_):
    return problem(403, "PERMISSION_DENIED")


def deny_after_arrival(connection):
    """An earlier copy has taken effect, but the client only sees the denial."""
    connection.forward(connection.fields)
    return problem(403, "PERMISSION_DENIED")


def refuse_as_too_large(_):
    return 413, "<html>request entity too large</html>"


def refuse_single_releases(connection):
    return refuse_releases(connection, lambda release: release["number"] % 2 == 0)


TEMPORARY_FAULTS = [lose_request, lose_response, replace_response, cut_response, delay_response, deliver_late, overload]
BATCH_FAULTS = [*TEMPORARY_FAULTS, deny, deny_after_arrival, refuse_as_too_large, refuse_single_releases]


class Faults:
    """A value for `Proxy.refusal`. `counts` says how often it has caused each fault."""

    def __init__(self, seed):
        self._random = random.Random(seed)
        self.counts = Counter()

    def __call__(self, connection):
        if self._random.random() > FAULT_SHARE:
            return None
        fault = self._random.choice(BATCH_FAULTS if connection.path == "/v1/batch" else TEMPORARY_FAULTS)
        self.counts[fault.__name__] += 1
        return fault(connection)
