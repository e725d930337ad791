"""Tests the contrast of the colors in console.css, by the formula of WCAG 2.

The other tests use the accessibility checker axe, but it can't judge the text and the symbols in the timeline.
"""

import re
import unittest

from browser import SOURCES

# Pairs of a foreground and a background color, by the names of their CSS variables.
TEXT = [(ink, back) for ink in ("ink", "soft", "warn", "bad", "held") for back in ("page", "raised")]
TEXT += [("ink", fill) for fill in ("held-fill", "warn-fill", "bad-fill")]
TEXT += [("ink", f"owner-{number}") for number in range(8)]
SYMBOLS = [("good", "page"), ("bad", "held-fill")]


def luminance(color):
    parts = [byte / 255 for byte in bytes.fromhex(color)]
    red, green, blue = [part / 12.92 if part <= 0.04045 else ((part + 0.055) / 1.055) ** 2.4 for part in parts]
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue


class Colors(unittest.TestCase):
    def test_both_themes_have_enough_contrast(self):
        definitions = re.findall(r"--([\w-]+): light-dark\(#(\w+), #(\w+)\)", (SOURCES / "console.css").read_text())
        colors = {name: themes for name, *themes in definitions}
        for pairs, minimum in ((TEXT, 4.5), (SYMBOLS, 3)):
            for front, back in pairs:
                for pair in zip(colors[front], colors[back], strict=True):
                    low, high = sorted(map(luminance, pair))
                    self.assertGreaterEqual((high + 0.05) / (low + 0.05), minimum, f"{front} on {back}: {pair}")
