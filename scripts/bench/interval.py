"""How well the rounds tell the ratio of two programs. Does no IO.

Each round gives one ratio, so a machine that slowly changes its speed cancels out. The interval is Student's, for the
logarithms of these ratios.
"""

import dataclasses
import math
import statistics
from typing import Any

from . import figures

WANTED_MARGIN = 0.03
# With fewer rounds, a narrow interval is often luck.
LEAST_ROUNDS = 5
MOST_ROUNDS = 60
# Student's t for 95 %, by degrees of freedom.
T_VALUES = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 8: 2.31, 10: 2.23, 15: 2.13, 20: 2.09, 30: 2.04}
CPU_KEYS = ("cpu", "cores")


@dataclasses.dataclass(frozen=True)
class Interval:
    ratio: float
    margin: float
    rounds: int

    def __str__(self) -> str:
        return f"95 % interval {self.ratio / (1 + self.margin):.3f} to {self.ratio * (1 + self.margin):.3f}, {self.rounds} rounds"


def of(ratios: list[float]) -> Interval | None:
    if len(ratios) < 2:
        return None
    logarithms = [math.log(ratio) for ratio in ratios]
    t_value = min(value for freedom, value in T_VALUES.items() if freedom < len(ratios))
    error = statistics.stdev(logarithms) / math.sqrt(len(ratios))
    return Interval(math.exp(statistics.fmean(logarithms)), math.expm1(t_value * error), len(ratios))


def needs_more_rounds(workload: dict[str, Any]) -> bool:
    """Goes by the broker's CPU time, or else by the first figure that has a ratio."""
    if any(run["failed"] for run in workload["runs"]):
        return False
    cpu_first = sorted(workload["figures"], key=lambda figure: figure["key"] not in CPU_KEYS)
    found = next(filter(None, (of(figures.ratios(workload, figure)) for figure in cpu_first)), None)
    return found is not None and found.rounds < MOST_ROUNDS and found.margin > WANTED_MARGIN
