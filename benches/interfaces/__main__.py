"""Times each command of `hutong`, and each route of its web UI and its metrics, at the usual size and at ten times that.

`rig` runs and times things, `table` shows the figures, `inputs` makes the data, and `kafka` has a few requests that no
command sends. The rows are in `records`, `objects` and `operations`. docs/dev/tools.md says how to read them.
"""

import argparse
import random
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import objects
import operations
import page_schemas
import records
import registry_routes
import schema_commands
from rig import Bench, Failure, Options
from table import Table

PARTS: dict[str, Callable[[Bench], None]] = {
    "documents": records.documents,
    "texts": records.texts,
    "binary": records.binary,
    "tiny": records.tiny,
    "queues": records.queues,
    "registry": registry_routes.routes,
    "schema-commands": schema_commands.commands,
    "page-schemas": page_schemas.page,
    "topics": objects.topics,
    "partitions": objects.partitions,
    "members": objects.members,
    "clients": objects.clients,
    "transactions": objects.transactions,
    "access": objects.access,
    "backups": operations.backups,
    "mirror": operations.mirror,
    "cluster": operations.cluster,
    "local": operations.local,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="benches/interfaces", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("program", type=Path, help="a release build of hutong")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"of {', '.join(PARTS)}; all if none is given")
    parser.add_argument("--scale", type=float, default=1, help="multiplies both sizes, such as 0.1 for a quick look")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeats the inputs of an earlier run")
    parser.add_argument("--kafka-libs", type=Path, metavar="DIR", help="the jars of Apache Kafka, whose tools then get rows")
    parser.add_argument("--alone", action="store_true", help="leaves out the other tools")
    args = parser.parse_intermixed_args()
    if unknown := set(args.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}")
    if not args.program.is_file():
        parser.error(f"there is no program {args.program}")
    # An exception ends the nodes and removes their data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = Options(args.program.resolve(), args.kafka_libs and args.kafka_libs.resolve(), args.alone, args.seed)
    print(f"Seed {args.seed}. Two figures in a cell are of the usual size and of ten times that.\n")
    failures: list[str] = []
    for name in args.parts or PARTS:
        table = Table()
        for scale in args.scale, 10 * args.scale:
            try:
                with Bench(options, scale, table, failures) as bench:
                    PARTS[name](bench)
            except Failure as failure:
                failures.append(f"the part {name} has stopped: {failure}")
        print(table.text(name), flush=True)
    for why in failures:
        print(why, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
