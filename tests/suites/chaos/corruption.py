"""Damages the files of a stopped node, as a failing disk or a careless copy does."""

import os

SECTOR = 512


def snapshots(directory):
    return sorted(path for path in directory.glob("snapshots/snap-*") if not path.suffix)


def choose_newest_snapshot(directory, _chance):
    return snapshots(directory)[-1]


def choose_log_file(directory, chance):
    return chance.choice(sorted(path for path in directory.glob("log/**/*") if path.is_file() and any(path.read_bytes())))


def damage(path, chance):
    """Flips a bit, zeroes a sector or truncates the file, and returns a description."""
    data = bytearray(path.read_bytes())
    # Preallocated files end with zeros, where damage would prove nothing.
    at = chance.randrange(len(data.rstrip(b"\0")))
    while not data[at]:
        at += 1
    kind = chance.choice(["flipped a bit", "flipped a bit", "zeroed the sector", "cut off the end"])
    if kind == "flipped a bit":
        data[at] ^= 1 << chance.randrange(8)
    elif kind == "zeroed the sector":
        sector = slice(at - at % SECTOR, at - at % SECTOR + SECTOR)
        data[sector] = bytes(len(data[sector]))
    else:
        del data[at:]
    with path.open("r+b") as file:
        file.write(data)
        file.truncate()
        file.flush()
        # Otherwise, a power failure could undo the damage.
        os.fsync(file.fileno())
    return f"{kind} at byte {at} of {path}"
