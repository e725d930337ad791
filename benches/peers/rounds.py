"""Summarizes the rounds of one measurement, as their median and their range."""

import math
import statistics


def magnitude(value: float) -> int:
    """Returns the power of ten of the first digit, such as 3 for 7,315."""
    return math.floor(math.log10(abs(value)))


def number(value: float, digits: int = 2) -> str:
    """Formats a number with the given count of significant digits."""
    if abs(value) < 1e-6:
        return "0"
    rounded = float(f"{value:.{digits}g}")
    decimals = max(0, digits - 1 - magnitude(rounded))
    return f"{rounded:,.{decimals}f}"


class Rounds:
    """The values of one measure, one for each round. `void` is the number of rounds that have no value because they are void."""

    def __init__(self, values: list[float], void: int) -> None:
        self.values = values
        self.void = void

    def __bool__(self) -> bool:
        return bool(self.values or self.void)

    def median(self) -> float:
        return statistics.median(self.values) if self.values else math.nan

    def median_text(self) -> str:
        if not self.values:
            return "void" if self.void else "–"
        return number(self.median()) + (f" ({self.void} void)" if self.void else "")

    def range(self, count: bool = True) -> str:
        """Returns `median (lowest–highest; rounds)`."""
        if not self.values:
            return self.median_text()
        text = f"{number(self.median())} ({number(min(self.values))}–{number(max(self.values))}"
        text += f"; {len(self.values)}" if count else ""
        return text + (f", {self.void} void)" if self.void else ")")
