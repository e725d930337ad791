"""Runs a job on one machine at a time."""

import palisade_locks

client = palisade_locks.connect()


@client.lock("reports/nightly")
def nightly_report() -> None:
    print("writing the report")


nightly_report()
