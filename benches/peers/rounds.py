"""Summarizes the rounds of one measurement, with only as many digits as their spread supports."""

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

    def format(self, value: float) -> str:
        """Formats the median or a bound with two digits, or with one if the rounds differ by two or more in the first digit.

        For example, 7,315 becomes 7,300 if the rounds range from 7,000 to 7,900, but 7,000 if they range from 5,000 to 9,000.
        A leading 1 always keeps its second digit, because rounding 1.4 to 1 would hide most of a result.
        """
        if value == 0:
            return "0"
        twice_first_digit = 2 * 10 ** magnitude(value)
        is_noisy = max(self.values) - min(self.values) >= twice_first_digit
        return number(value, 1 if is_noisy and abs(value) >= twice_first_digit else 2)

    def median_text(self) -> str:
        if not self.values:
            return "void" if self.void else "–"
        return self.format(self.median()) + (f" ({self.void} void)" if self.void else "")

    def range(self, count: bool = True) -> str:
        """Returns `median (lowest–highest; rounds)`."""
        if not self.values:
            return self.median_text()
        text = f"{self.format(self.median())} ({self.format(min(self.values))}–{self.format(max(self.values))}"
        text += f"; {len(self.values)}" if count else ""
        return text + (f", {self.void} void)" if self.void else ")")
