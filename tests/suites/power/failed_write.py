"""Lets one write of sled fail, and checks that the adapter returns an error and doesn't wait forever."""

import os
import signal
import subprocess
import tempfile

from cluster import TARGET, memory_folder

ORDERS = "".join(f"claim {token}\n" for token in range(1, 500))


def test(number):
    """Only some of sled's writes are affected. The error is late, so that a flush waits already."""
    fault = f"inject=pwrite64:error=EIO:delay_enter=200000:when={number}"
    strace = ["strace", "-f", "--seccomp-bpf", "-o", "/dev/null", "-e", "trace=pwrite64", "-e", fault]
    with tempfile.TemporaryDirectory(dir=memory_folder()) as folder:
        command = [*strace, TARGET / "debug/examples/power-writer", "sled", folder, "create"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, process_group=0) as writer:
            try:
                replies, _ = writer.communicate(ORDERS, timeout=60)
            except subprocess.TimeoutExpired:
                os.killpg(writer.pid, signal.SIGKILL)
                raise AssertionError(f"the adapter hangs after write {number} has failed") from None
    _, first, *_, last = replies.splitlines()
    assert (first, "in sled" in last) == ("done", True), replies


if __name__ == "__main__":
    for number in range(30, 38):
        test(number)
    print(f"{'sled':20} 8 failed writes, each reported")
