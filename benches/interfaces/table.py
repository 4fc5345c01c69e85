"""The figures of one part at both sizes, as a table in Markdown."""

from collections.abc import Iterable
from dataclasses import dataclass

# Less CPU time than this is mostly the start of a program, so a row with less has no growth.
CPU_SECONDS_MIN = 0.02
COLUMNS = ["row", "seconds", "its CPU seconds", "the nodes' CPU seconds", "MiB", "growth", "beside", "seconds", "ratio"]


@dataclass
class Cost:
    """What one run has taken. A route has no CPU time and no memory besides the node's."""

    seconds: float
    nodes_cpu: float
    cpu: float | None = None
    mib: float | None = None

    def all_cpu(self) -> float:
        return self.nodes_cpu + (self.cpu or 0)


@dataclass
class Measured:
    """A row at one size, with the other tool's name and seconds."""

    cost: Cost
    other: str = ""
    other_seconds: float | None = None


class Table:
    def __init__(self) -> None:
        self.sizes: list[str] = []
        self.rows: dict[str, list[Measured]] = {}

    def add(self, row: str, measured: Measured) -> None:
        self.rows.setdefault(row, []).append(measured)

    def text(self, part: str) -> str:
        lines = [COLUMNS, ["---"] * len(COLUMNS), *([row.replace("|", "\\|"), *cells(sizes)] for row, sizes in self.rows.items())]
        return f"## {part}: {' / '.join(self.sizes)}\n\n" + "".join(f"| {' | '.join(line)} |\n" for line in lines)


def cells(sizes: list[Measured]) -> list[str]:
    costs = [size.cost for size in sizes]
    has_growth = len(costs) == 2 and costs[1].all_cpu() >= CPU_SECONDS_MIN
    return [
        joined(cost.seconds for cost in costs),
        joined(cost.cpu for cost in costs),
        joined(cost.nodes_cpu for cost in costs),
        joined((cost.mib for cost in costs), digits=0),
        f"{costs[1].all_cpu() / costs[0].all_cpu():.1f}" if has_growth else "",
        sizes[0].other,
        joined(size.other_seconds for size in sizes),
        joined((size.other_seconds and size.cost.seconds / size.other_seconds for size in sizes), digits=2),
    ]


def joined(figures: Iterable[float | None], digits: int = 3) -> str:
    shown = ["-" if figure is None else f"{figure:.{digits}f}" for figure in figures]
    return "" if set(shown) == {"-"} else " / ".join(shown)
