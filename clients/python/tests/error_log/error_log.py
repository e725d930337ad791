"""Reports logged errors, and exceptions that nobody can catch.

Pools and ORMs often log an error and continue with a new connection, and a thread can die unnoticed, so a test would still pass.
"""

import logging
import os
import sys
import threading

PREFIX = "LOGGED ERROR: "
# The file that receives the reports. Without this variable, they go to stderr.
VARIABLE = "LOGGED_ERRORS_FILE"


def report(text):
    line = f"{PREFIX}{' '.join(text.split())}\n"
    if path := os.environ.get(VARIABLE):
        with open(path, "a") as file:
            file.write(line)
    else:
        os.write(2, line.encode())


def watch_loggers():
    """Uses the record factory, because a handler would miss loggers that don't propagate, and silence the default output."""
    create = logging.getLogRecordFactory()

    def create_and_report(*arguments, **named):
        record = create(*arguments, **named)
        if (record.levelno or 0) >= logging.ERROR:
            report(f"{record.name}: {record.getMessage()} {repr(record.exc_info[1]) if record.exc_info else ''}")
        return record

    logging.setLogRecordFactory(create_and_report)


def _reporting(hook):
    def report_and_call(failure):
        if failure.exc_type is not SystemExit:
            report(f"uncaught {failure.exc_value!r}")
        hook(failure)

    return report_and_call


def install():
    watch_loggers()
    threading.excepthook = _reporting(threading.excepthook)
    sys.unraisablehook = _reporting(sys.unraisablehook)
