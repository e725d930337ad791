"""Starts the service of orders.py, and checks sequencers with the Python client: python3 with_client.py PORT"""

import sys

from orders import LOCK, Hold, serve

import palisade_locks

client = palisade_locks.connect()


def check(sequencer: str) -> Hold:
    result = client.check(sequencer, LOCK)
    return Hold(result.state, result.message, result.token, result.slot, is_exclusive=result.mode == "exclusive")


serve(int(sys.argv[1]), check)
