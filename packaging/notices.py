"""notices.py TARGET [PACKAGE]...: prints the licences of the crates that are linked into these."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

NOTICE_NAME = re.compile(r"(?i)(licen[cs]e|copying|copyright|notice)(?!.*\.(rs|c|h|py)$)")


def output(command: str) -> str:
    return subprocess.check_output(command.split(), encoding="utf-8")


def linked_crates(target: str, names: list[str]) -> list[dict[str, Any]]:
    # The metadata alone would also have what only tests, macros and other programs need.
    packages = " ".join(f"--package {it}" for it in names)
    options = f"--target {target} --edges normal,no-proc-macro --prefix none"
    tree = output(f"cargo tree --locked {packages} {options}")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = output(f"cargo metadata --locked --format-version 1 --filter-platform {target}")
    crates = json.loads(metadata)["packages"]
    return [it for it in crates if it["source"] and (it["name"], f"v{it['version']}") in linked]


def notices(crate: dict[str, Any]) -> list[str]:
    """Also looks in subfolders, where a crate has the C library that it wraps."""
    paths = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    files = [path for path in paths if NOTICE_NAME.match(path.name) and path.is_file()]
    return [file.read_text(encoding="utf-8", errors="replace").strip() for file in files]


def main() -> None:
    crates_of: dict[str, set[str]] = defaultdict(set)
    print("The program contains these crates. The licence files that they come with follow.\n")
    for crate in linked_crates(sys.argv[1], sys.argv[2:] or ["hutong"]):
        name = f"{crate['name']} {crate['version']}"
        texts = notices(crate)
        authors = ", ".join(crate["authors"])
        print(f"{name}: {crate['license']}" + (f", by {authors}" if authors and not texts else ""))
        if "MPL" in crate["license"]:
            print(f"    Its source is at {crate['repository']}.")
            print("    Its licence is at https://mozilla.org/MPL/2.0/.")
        for text in texts:
            crates_of[text].add(name)
    for text, names in crates_of.items():
        print("", "=" * 80, *sorted(names), "=" * 80, text, sep="\n")


if __name__ == "__main__":
    main()
