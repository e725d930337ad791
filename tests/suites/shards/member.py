"""A member of a group in Python. members.py describes its arguments and its output."""

import argparse
import asyncio
import contextlib
import os
import signal
import sys
import time

import palisade_locks

parser = argparse.ArgumentParser()
for option in ("--client-name", "--group", "--count", "--ttl", "--lock-delay", "--behavior", "--poisoned"):
    parser.add_argument(option)
parser.add_argument("--async", action="store_true", dest="is_async")
arguments = parser.parse_args()
settings = {"ttl": int(arguments.ttl[:-1]), "client_name": arguments.client_name}
options = {"lock_delay": int(arguments.lock_delay[:-1]), "handover_timeout": 1 if arguments.behavior == "hang" else 30}
interval = float(os.environ["WRITE_INTERVAL"])


def write(shard):
    """Returns whether the work continues."""
    # Ask before the write. Wherever a freeze stops this member, its next step is then a write with the old token.
    continues = arguments.behavior == "hang" or not shard.leaving
    os.write(1, f"{shard.slot} {shard.token}\n".encode())
    if arguments.behavior == "return" or str(shard.slot) == arguments.poisoned:
        raise RuntimeError("the work has failed")
    return continues


def work(shard):
    while write(shard):
        time.sleep(interval)


async def work_async(shard):
    while write(shard):
        await asyncio.sleep(interval)


async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await palisade_locks.connect_async(**settings).own_shards(arguments.group, int(arguments.count), work_async, **options)


if arguments.is_async:
    asyncio.run(main())
else:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    palisade_locks.connect(**settings).own_shards(arguments.group, int(arguments.count), work, **options)
