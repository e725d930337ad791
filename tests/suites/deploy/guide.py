"""Reads the commands of the operator's guides, and follows docs/operate/deploy.md to start three nodes under systemd."""

import re

from support import REPOSITORY


def section(page, heading):
    return (REPOSITORY / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]


def blocks(page, heading, language="sh"):
    """Returns the code blocks of a section. A caller that unpacks them fails when the page gets another one."""
    return re.findall(rf"```{language}\n(.*?)```", section(page, heading), re.DOTALL)


CREATE_KEY = blocks("docs/operate/deploy.md", "Start three nodes")[0]
START_NODE, CONNECT = blocks("docs/operate/deploy.md", "Run under systemd")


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
