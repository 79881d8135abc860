"""Draws figures over time as an SVG file, in panels one above the other."""

import math
from html import escape
from itertools import cycle
from typing import NamedTuple

Series = list[tuple[float, float]]

LEFT, TOP, PLOT_WIDTH, PLOT_HEIGHT, PANEL_HEIGHT, WIDTH = 60, 35, 680, 170, 240, 900
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000", "#7b3294", "#8c510a", "#999")


class Panel(NamedTuple):
    title: str
    # Points of seconds and a value, by the name of their line.
    lines: dict[str, Series]
    is_logarithmic: bool = False


def draw(panels: list[Panel], seconds: float) -> str:
    size = f'viewBox="0 0 {WIDTH} {PANEL_HEIGHT * len(panels)}"'
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">']
    parts.append('<rect width="100%" height="100%" fill="white"/>')
    for index, panel in enumerate(panels):
        parts += [
            f'<g transform="translate({LEFT} {TOP + index * PANEL_HEIGHT})">',
            *draw_panel(panel, seconds),
            "</g>",
        ]
    return "\n".join([*parts, "</svg>\n"])


def draw_panel(panel: Panel, seconds: float) -> list[str]:
    highest = max([2, *(value for line in panel.lines.values() for _, value in line)])
    powers = [10.0**power for power in range(math.ceil(math.log10(highest)) + 1)]
    levels, minutes = powers if panel.is_logarithmic else ticks(highest), ticks(seconds / 60)

    def x(at: float) -> int:
        return round(PLOT_WIDTH * at / 60 / minutes[-1])

    def y(value: float) -> int:
        share = math.log(max(1, value), levels[-1]) if panel.is_logarithmic else value / levels[-1]
        return round(PLOT_HEIGHT * (1 - share))

    parts = [f'<text y="-14" font-weight="bold">{escape(panel.title)}</text>']
    for level in levels:
        parts.append(f'<path d="M0 {y(level)}h{PLOT_WIDTH}" stroke="#ddd"/>')
        parts.append(f'<text x="-8" y="{y(level) + 4}" text-anchor="end">{level:,g}</text>')
    parts += [f'<text x="{x(60 * at)}" y="{PLOT_HEIGHT + 18}" text-anchor="middle">{at:g} min</text>' for at in minutes]
    for index, ((name, line), colour) in enumerate(zip(panel.lines.items(), cycle(COLOURS))):
        points = " ".join(f"{x(at)},{y(value)}" for at, value in line if at <= seconds)
        parts.append(f'<polyline points="{points}" fill="none" stroke="{colour}"/>')
        parts.append(f'<text x="{PLOT_WIDTH + 24}" y="{8 + 16 * index}" fill="{colour}">{escape(name)}</text>')
    return parts


def ticks(highest: float) -> list[float]:
    """Up to six round numbers, from 0 to at least `highest`."""
    unit = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(unit * factor for factor in (1, 2, 5, 10) if unit * factor >= highest / 5)
    return [step * index for index in range(math.ceil(highest / step) + 1)]
