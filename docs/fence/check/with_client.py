"""Starts the service of orders.py, and checks sequencers with the Python client: python3 with_client.py PORT"""

import sys

from orders import Rejected, Unavailable, serve

import palisade_locks

client = palisade_locks.connect()


def current_token(sequencer: str) -> int:
    try:
        result = client.check(sequencer, "orders", mode="exclusive", slot=0)
    except palisade_locks.PalisadeError as error:
        raise (Rejected if error.name == "BAD_ARGUMENT" else Unavailable)(error) from error
    if not result:
        raise Rejected(result.message)
    return result.token


serve(int(sys.argv[1]), current_token)
