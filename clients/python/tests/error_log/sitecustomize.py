"""Python imports this at startup, so every program that a test starts with this directory on its path reports its errors."""

import error_log

error_log.install()
