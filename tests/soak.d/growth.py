"""Judges whether a soak has leaked. It ends with 1 if a figure has grown, or if the samples can't tell.

    growth.py SAMPLES SECONDS

SECONDS is the length of the soak. Each line of SAMPLES has the seconds since its start, the name of a figure, and a value.

The run is divided into six windows. The first two are left out, since caches and retention fill then. The mean of the
last window is compared with that of the third.

Memory swings with the shard's two caches of blocks, from dense files and from the bucket. Each takes up to 64 MiB while
consumers or moves read old records. So the share of the memory that is in buffers is shown too, without a limit.
"""

import math
import sys
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

WINDOWS = 6
MIDDLE_WINDOW, LAST_WINDOW = 2, 5
# The faults repeat about every ten minutes, and so does the check for expired offsets. The figures swing with both. So
# the mean of a window only stands still if the window has several such periods.
WINDOW_SECONDS_MIN = 20 * 60


@dataclass(frozen=True)
class Figure:
    title: str
    # Growth by this part of the earlier mean is a leak. A figure without a limit only helps to explain another one.
    growth_limit: float | None
    # A compared window needs this many samples. That is half of what the soak takes in the shortest window.
    samples_min: int = 120


FIGURES = {
    "memory": Figure("MiB of memory", 0.05),
    "buffers": Figure("MiB of buffers among the memory", None),
    "descriptors": Figure("descriptors", 0.05),
    "sockets": Figure("sockets among the descriptors", None),
    "disk": Figure("MiB of disk beside live records", 0.05),
    "series": Figure("series of metrics", 0.05),
    # The bucket's size swings with the backups. If garbage stayed, it would double.
    "bucket": Figure("MiB in the bucket", 0.25, samples_min=20),
}


def read_windows(samples: Path, seconds: int) -> dict[str, list[list[float]]]:
    """Returns the values of each figure, by window."""
    windows: dict[str, list[list[float]]] = {name: [[] for _ in range(WINDOWS)] for name in FIGURES}
    for number, line in enumerate(samples.read_text().splitlines(), start=1):
        try:
            second, name, text = line.split()
            value = float(text)
            if int(second) < 0 or not math.isfinite(value):
                raise ValueError(line)
            # A sample that began in time may end after the run.
            windows[name][min(int(second) * WINDOWS // seconds, WINDOWS - 1)].append(value)
        except (ValueError, KeyError):
            sys.exit(f"FAIL: line {number} of {samples} is no sample: {line}")
    return windows


def problem_of(figure: Figure, windows: list[list[float]]) -> str | None:
    if figure.growth_limit is None:
        return None
    middle, last = windows[MIDDLE_WINDOW], windows[LAST_WINDOW]
    if min(len(middle), len(last)) < figure.samples_min:
        return (
            f"too few samples of {figure.title}: {len(middle)} in the middle and {len(last)} at the end, "
            f"and each needs {figure.samples_min}"
        )
    before, after = fmean(middle), fmean(last)
    if before == 0:
        return f"{figure.title} wasn't measured: its mean is 0"
    if after - before >= figure.growth_limit * abs(before):
        return f"a leak of {figure.title}: {before:.0f} in the middle, {after:.0f} at the end"
    return None


def main(samples: Path, seconds: int) -> None:
    if seconds < WINDOWS * WINDOW_SECONDS_MIN:
        sys.exit(f"FAIL: a run of {seconds // 60} minutes is too short to show a leak. It needs {WINDOWS * WINDOW_SECONDS_MIN // 60}")
    windows = read_windows(samples, seconds)
    problems = []
    for name, figure in FIGURES.items():
        means = (f"{fmean(values):.1f}" if values else "none" for values in windows[name])
        print(f"{figure.title}, by sixth of the run: {', '.join(means)}")
        if problem := problem_of(figure, windows[name]):
            problems.append(f"FAIL: {problem}")
    if problems:
        sys.exit("\n".join(problems))
    print("no figure has grown beyond its limit")


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
