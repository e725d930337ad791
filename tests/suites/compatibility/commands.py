"""Lists the commands and flags of a program from its help, and asks another program whether it accepts them.

The help of the second program isn't read, because an old name may live on as a hidden alias.
"""

import functools
import re
import subprocess

# The first line of a flag or of an argument. The lines of its description are indented further.
ENTRY = re.compile(r"^ {2,6}(?=-|<|\[)(.*)\n(?= {10})((?: {7}.*\n| *\n)*)", re.MULTILINE)


def ask_for_help(program, words):
    return subprocess.run([program, *words, "--help"], capture_output=True, text=True, env={}, timeout=60, check=False)


def command_lines(program, command=()):
    """Returns a command line for each command, for each of its flags, and for each of their listed values.

    `VALUE` stands for a value that the help doesn't list.
    """
    text = ask_for_help(program, command).stdout
    lines = [" ".join(command)]
    for head, description in ENTRY.findall(text):
        values = re.findall(r"^ +- ([\w-]+)", description, re.MULTILINE)
        values += re.findall(r"[\w-]+", "".join(re.findall(r"\[possible values:([^]]*)", description)))
        flags = re.findall(r"(?:^|, )(--?[\w-]+)", head)
        endings = [f" {value}" for value in values] or [" VALUE" if "<" in head else ""]
        words = [flag + ending for flag in flags for ending in endings] if flags else values
        lines += [" ".join([*command, word]) for word in words]
    # Commands are listed before the first flag.
    listing = ENTRY.split(text.partition("Usage:")[2])[0]
    for name in re.findall(r"^  ([a-z][a-z-]*)  ", listing, re.MULTILINE):
        if name != "help":
            lines += command_lines(program, (*command, name))
    return lines


@functools.cache
def is_accepted(program, line):
    result = ask_for_help(program, line.split())
    # The program checks a value only after it has recognized the flag.
    return result.returncode == 0 or "invalid value 'VALUE'" in result.stderr
