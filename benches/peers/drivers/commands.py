"""Runs the workload W1 with a new process for each cycle. ../src/work/driver.rs describes the protocol.

commands.py PROGRAM ENDPOINTS TASKS      the program is `palisade` or `etcdctl`
"""

import os
import subprocess
import sys
import threading
import time


def run(task: int) -> None:
    command = [sys.argv[1], "--endpoints", sys.argv[2], "lock", f"w1/{os.getpid()}/{task}", "--", "true"]
    while (result := subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)).returncode == 0:
        cycles[task] += 1
    print(result.stderr, file=sys.stderr)
    os._exit(1)


cycles = [0] * int(sys.argv[3])
for number in range(len(cycles)):
    threading.Thread(target=run, args=(number,), daemon=True).start()
time.sleep(1)
for _ in sys.stdin:
    print(sum(cycles), flush=True)
