"""Runs the soak's judge on made-up samples, since a real run takes two hours and should never leak."""

import math
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path

JUDGE = Path(__file__).with_name("growth.py")
TWO_HOURS = 7200
LEVELS = {"memory": 200, "buffers": 120, "descriptors": 90, "sockets": 40, "disk": 500, "series": 3000, "bucket": 400}
JUDGED = {
    "memory": "MiB of memory",
    "descriptors": "descriptors",
    "disk": "MiB of disk beside live records",
    "series": "series of metrics",
    "bucket": "MiB in the bucket",
}


def samples(
    seconds: int = TWO_HOURS, leaks: dict[str, float] | None = None, is_taken: Callable[[str, int], bool] = lambda name, second: True
) -> str:
    """Each figure fills for a quarter of an hour, and swings by a tenth. A leak adds that part of its level in each hour."""
    lines = []
    for name, level in LEVELS.items():
        for second in range(0, seconds, 31 if name == "bucket" else 6):
            steady = min(second / 900, 1) * (1 + 0.1 * math.sin(2 * math.pi * second / 573))
            leaked = (leaks or {}).get(name, 0) * second / 3600
            if is_taken(name, second):
                lines.append(f"{second} {name} {level * (steady + leaked)}\n")
    return "".join(lines)


def judge(text: str, seconds: int = TWO_HOURS) -> subprocess.CompletedProcess[str]:
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(text)
        file.flush()
        return subprocess.run([sys.executable, JUDGE, file.name, str(seconds)], capture_output=True, text=True, check=False)


class Growth(unittest.TestCase):
    def assert_fails(self, result: subprocess.CompletedProcess[str], reason: str) -> None:
        self.assertEqual(result.returncode, 1, result.stdout)
        self.assertEqual(len(result.stderr.splitlines()), 1, result.stderr)
        self.assertIn(reason, result.stderr)

    def test_a_run_that_fills_and_then_swings_passes(self) -> None:
        result = judge(samples())
        self.assertEqual((result.returncode, result.stderr), (0, ""))

    def test_growth_below_the_limits_passes(self) -> None:
        result = judge(samples(leaks={"memory": 0.03, "bucket": 0.2}))
        self.assertEqual((result.returncode, result.stderr), (0, ""))

    def test_a_leak_of_any_figure_fails(self) -> None:
        for name, title in JUDGED.items():
            with self.subTest(name):
                self.assert_fails(judge(samples(leaks={name: 0.4 if name == "bucket" else 0.07})), f"a leak of {title}:")

    def test_samples_that_end_early_fail(self) -> None:
        for lacking, title in JUDGED.items():
            with self.subTest(lacking):
                lines = samples().splitlines(keepends=True)
                kept = (line for line in lines if lacking not in line or int(line.split()[0]) < 6300)
                self.assert_fails(judge("".join(kept)), f"too few samples of {title}:")

    def test_a_gap_in_the_middle_fails(self) -> None:
        text = samples(is_taken=lambda name, second: name != "memory" or not 2400 <= second < 3600)
        self.assert_fails(judge(text), "too few samples of MiB of memory: 0 in the middle")

    def test_a_run_without_samples_fails(self) -> None:
        result = judge("")
        self.assertEqual((result.returncode, result.stderr.count("too few samples")), (1, len(JUDGED)))

    def test_a_short_run_fails(self) -> None:
        self.assert_fails(judge(samples(600), 600), "too short")

    def test_a_figure_that_is_always_zero_fails(self) -> None:
        zeros = "".join(f"{second} series 0\n" for second in range(0, TWO_HOURS, 6))
        self.assert_fails(judge(samples(is_taken=lambda name, second: name != "series") + zeros), "wasn't measured")

    def test_a_broken_sample_fails(self) -> None:
        for line in ["7000 memory", "7000 memory nan", "7000 swap 3"]:
            with self.subTest(line):
                self.assert_fails(judge(f"{samples()}{line}\n"), "is no sample")


if __name__ == "__main__":
    unittest.main()
