"""Shifts the wall clock of running programs with libfaketime. Their monotonic clocks stay as they are."""

import glob

# libfaketime fails if a killed process with the same ID has left its semaphore behind.
CLEAN = ["sh", "-c", 'rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$; exec env "$@"', "sh"]


def launcher(clock):
    """Returns the words that start a command whose clock is shifted by the offset in the file `clock`."""
    [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    words = [*CLEAN, f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_NO_CACHE=1"]
    return [*words, "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0"]


def set_offset(clock, seconds):
    unfinished = clock.with_suffix(".new")
    unfinished.write_text(f"{seconds:+}")
    unfinished.replace(clock)
