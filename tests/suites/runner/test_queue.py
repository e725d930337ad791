"""Checks which steps of .ci/run share the machine, and what the table says about them."""

import re

from sample_project import Checkout

# A step notes its start and its end. In between, it waits until the steps in its other arguments have started.
STEP = """echo "+$1" >> "$NOTES/ran"
for other in "${@:2}"; do timeout 60 sh -c 'until grep -qx "+$0" "$NOTES/ran"; do sleep 0.1; done' "$other"; done
echo "-$1" >> "$NOTES/ran"
"""
STEPS = """
step timed alone '' '' '' 'bash -e step timed'
step big heavy '' '' '' 'bash -e step big small'
step bigger heavy '' '' '' 'bash -e step bigger'
step small working '' '' '' 'bash -e step small big'
"""


def test_the_queue_fills_the_cores_but_does_not_overload_them(tmp_path):
    # `nproc` prints the value of this variable.
    checkout = Checkout(tmp_path / "checkout", STEPS, {"step": STEP})
    events = checkout.run(OMP_NUM_THREADS="2")
    assert events[:2] == ["+timed", "-timed"]
    assert set(events[2:4]) == {"+big", "+small"}
    assert events.index("-big") < events.index("+bigger")


def test_a_heavy_step_runs_on_one_core(tmp_path):
    checkout = Checkout(tmp_path / "checkout", STEPS, {"step": STEP})
    assert checkout.run("timed", "bigger", OMP_NUM_THREADS="1") == ["+timed", "-timed", "+bigger", "-bigger"]


def test_the_table_has_the_cpu_time_of_each_step(tmp_path):
    burn = "import time\nwhile time.process_time() < 2: pass"
    steps = "step busy working '' '' '' 'python3 burn.py'\nstep idle waiting '' '' '' 'sleep 2'"
    checkout = Checkout(tmp_path / "checkout", steps, {"burn.py": burn})
    checkout.run()
    cpu = {name: int(time) for name, time in re.findall(r"^(busy|idle|this run) .* (\d+) s$", checkout.output, re.MULTILINE)}
    assert cpu["idle"] == 0 < cpu["busy"] <= cpu["this run"]
