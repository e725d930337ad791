"""Allows at most three downloads at a time, across all machines."""

import time
from concurrent.futures import ThreadPoolExecutor

import palisade_locks

client = palisade_locks.connect()


def download(number: int) -> None:
    with client.lock("partner-api", capacity=3) as held:
        print(f"download {number} has slot {held.slot}")
        time.sleep(0.2)


with ThreadPoolExecutor(6) as pool:
    list(pool.map(download, range(6)))
