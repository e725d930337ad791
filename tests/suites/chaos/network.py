"""Drops packets on the loopback device of the test's own network namespace.

All processes have the same address. So each one runs with a group ID of its own, by which a filter recognizes its sockets.
"""

import contextlib
import itertools
import re
import subprocess
from pathlib import Path

ESTABLISHED = "01"

_groups, _tables = itertools.count(60_000), itertools.count(1)


def new_group():
    return next(_groups)


def in_group(group):
    """Returns the words that start a command with this group ID."""
    return ["setpriv", "--regid", str(group), "--clear-groups"]


def port_of(address):
    return int(address.rpartition(":")[2])


def sent_by(group, address=None):
    """Returns a rule for the packets that a process sends: all, or those to one address."""
    return f"meta skgid {group}" + (f" tcp dport {port_of(address)}" if address else "")


def connections_to(addresses):
    """Returns a rule for each open connection to these addresses. It covers both directions."""
    ports, rules = {port_of(address) for address in addresses}, []
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, state, *_ = line.split()
        own, other = (int(address.partition(":")[2], 16) for address in (local, remote))
        if state == ESTABLISHED and own in ports:
            rules.append(f"tcp sport . tcp dport {{ {own} . {other}, {other} . {own} }}")
    return rules


@contextlib.contextmanager
def dropped(rules):
    """Drops the packets that match one of the rules during the block. Yields a function that returns their number."""
    number = next(_tables)
    table = f"ip fault{number}"
    # The kernel tells a sender about packets that are dropped on their way out. So they are marked there, and dropped on arrival.
    marks = "".join(f"{rule} meta mark set {number};" for rule in rules)
    _nft(f"""table {table} {{
        chain leaving {{ type filter hook output priority 0; {marks} }}
        chain arriving {{ type filter hook input priority 0; meta mark {number} counter drop; }}
    }}""")
    try:
        yield lambda: int(re.search(r"packets (\d+)", _nft(f"list chain {table} arriving"))[1])
    finally:
        _nft(f"delete table {table}")


def _nft(script):
    return subprocess.run(["nft", "--file", "-"], input=script + "\n", stdout=subprocess.PIPE, text=True, check=True).stdout
