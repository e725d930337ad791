"""Reads the commands of docs/production.md, and follows its step that starts three nodes."""

import re

from support import REPOSITORY

PAGE = (REPOSITORY / "docs/production.md").read_text()


def blocks(heading, language="sh"):
    """Returns the code blocks of a section. A caller that unpacks them fails when the page gets another one."""
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)


CREATE_KEY, START_NODE, CONNECT, PREVENT_BOOTSTRAP = blocks("2. Start three nodes")


def copy(path, source, targets):
    packed = source.shell(f"tar -c {path} | base64")
    for target in targets:
        target.shell("base64 -d | tar -x", input=packed)


def start_node(machine):
    machine.shell(START_NODE.replace("NODE=n1", f"NODE={machine.name}"))


def start_cluster(machines):
    first, *others = machines
    first.shell(CREATE_KEY)
    copy("cluster.key", first, others)
    for machine in machines:
        start_node(machine)
    assert "Healthy" in first.shell(CONNECT)
    for machine in machines:
        machine.shell(PREVENT_BOOTSTRAP)
