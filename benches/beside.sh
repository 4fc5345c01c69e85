#!/usr/bin/env bash
# This broker beside another build, such as the last release, in alternating pairs: one shard on CPU 0, the load from CPU 1. Prints medians.
# Usage: benches/beside.sh path/to/other/hutong [PAIRS]     (default 5 pairs, a minute each)
set -euo pipefail
other=$(realpath "${1:?usage: $0 path/to/other/hutong [PAIRS]}")
pairs=${2:-5}
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=benches/built.sh
source benches/built.sh
data=$(mktemp -d)
pid=''
stop() {
    [[ -z $pid ]] || { kill "$pid" && wait "$pid"; } 2>/dev/null || true
    pid=''
    rm -rf "$data/broker"
}
trap 'stop; rm -rf "$data"' EXIT
trap 'exit 130' INT TERM

# note WHAT VALUE
note() {
    printf '%s\t%s\t%s\n' "$1" "$build" "$2" >>"$data/figures"
}
# rate OPTIONS...: requests a second.
rate() {
    "$bin/hutong-load" produce --brokers "127.0.0.1:$port" --cpus 1 --warmup 1s --duration 2s --json "$@" |
        python3 -c 'import json, sys; print(json.load(sys.stdin)["produced"]["requests_per_second"])'
}
# written count|sum: the journal's writes or bytes in each of the three seconds of the first load.
written() {
    exec 3<>"/dev/tcp/127.0.0.1/$((port + 1))"
    printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
    awk -v name="hutong_journal_write_size_bytes_$1{shard=\"0\"}" '$1 == name { print $2 / 3 }' <&3
}

for ((pair = 0; pair < pairs; pair++)); do
    for build in "$other" "$hutong"; do
        broker_shards=2 port=$(free_ports)
        "$build" serve --data-dir "$data/broker" --listen "127.0.0.1:$port" --metrics "127.0.0.1:$((port + 1))" --shards 1 --cpus 0 2>"$data/log" &
        pid=$!
        until sleep 1 && grep -q 'ready:' "$data/log"; do
            kill -0 "$pid" 2>/dev/null || { cat "$data/log" >&2 && exit 1; }
        done
        rate --connections 8 --rate 20000 >/dev/null
        note 'disk writes/s at 20,000 requests/s' "$(written count)"
        note 'disk bytes/s at 20,000 requests/s' "$(written sum)"
        note 'one request at a time' "$(rate --in-flight 1)"
        note '4 connections' "$(rate --connections 4)"
        note '10 partitions' "$(rate --topic p10 --partitions 10 --connections 8 --in-flight 2048)"
        note '10,000 partitions' "$(rate --topic p10000 --partitions 10000 --connections 8 --in-flight 2048)"
        note '10 connections, 1,600 in flight' "$(rate --connections 10 --in-flight 1600)"
        note '1,000 connections, 16 in flight' "$(rate --connections 1000 --in-flight 16)"
        note 'batches of 64 KiB' "$(rate --connections 4 --in-flight 16 --batch-records 64 --record-bytes 1024)"
        stop
    done
done

python3 - "$data/figures" <<'PYTHON'
import statistics, sys

figures: dict[str, list[float]] = {}
for line in open(sys.argv[1]):
    what, _, value = line.split("\t")
    figures.setdefault(what, []).append(float(value))
print(f"{'requests/s, unless said otherwise':36} {'other':>11} {'this':>11}  this to other (lowest, highest)")
for what, values in figures.items():
    other, this = values[::2], values[1::2]
    ratios = [b / a for a, b in zip(other, this)]
    medians = f"{statistics.median(other):11,.0f} {statistics.median(this):11,.0f}"
    print(f"{what:36} {medians}  {statistics.median(ratios):.2f} ({min(ratios):.2f}, {max(ratios):.2f})")
PYTHON
