#!/usr/bin/env bash
# The tail of requests beside that of the disk alone. The broker on CPU 0 gets an open loop of small requests from CPU 1. Then a program that
# only answers gets the same load on CPU 0, while as many durable writes of the same size are made there as the broker made.
# Usage: benches/tail.sh [PAIRS [RATE [WRITES MB]]]
#   PAIRS  of both in turn, default 7; half a minute each
#   RATE   requests a second, default half of what the broker takes
#   WRITES MB  what a cgroup lets the disk do in a second, like a cloud's disk: takes root, and a file system on a whole disk
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
pairs=${1:-7}
rate=${2:-}
# shellcheck source=benches/built.sh
source benches/built.sh
# shellcheck source=benches/own_disks.sh
source benches/own_disks.sh
data=$(mktemp -d)
pids=()
stop_all() {
    local pid
    for pid in "${pids[@]}"; do
        kill "$pid" 2>/dev/null || true
        { wait "$pid" || true; } 2>/dev/null
    done
    pids=()
}
trap 'stop_all; remove_disks; rm -rf "$data"' EXIT
trap 'exit 130' INT TERM

# start LOG COMMAND...: in the background. $at is then where it listens.
start() {
    local log=$1 i
    shift
    : >"$log"
    "$@" 2>"$log" &
    pids+=($!)
    for ((i = 0; i < 300; i++)); do
        at=$(sed -n 's/.*ready: .*\(127\.0\.0\.1:[0-9]*\).*/\1/p' "$log")
        [[ -z $at ]] || return 0
        sleep 0.1
    done
    cat "$log" >&2
    exit 1
}
load() {
    "$bin/hutong-load" produce --brokers "$1" --cpus 1 --connections 8 --warmup 2s --duration 8s --json "${@:2}"
}
# number FILTER: of the JSON on standard input.
number() {
    python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"
}
# written: how many writes the journal has made, and how many bytes.
written() {
    python3 - "$metrics" <<'PYTHON'
import re, sys, urllib.request

page = urllib.request.urlopen(sys.argv[1]).read().decode()
for of in ("count", "sum"):
    print(int(float(re.search(rf'hutong_journal_write_size_bytes_{of}{{shard="0"}} (\S+)', page)[1])))
PYTHON
}

[[ -z ${3:-} ]] || make_cgroup
start "$data/log" on_disk "$hutong" serve --data-dir "$data/broker" --listen 127.0.0.1:0 --shards 1 --cpus 0 --metrics 127.0.0.1:0 --segment-bytes 1GiB
broker=$at
if [[ -n ${3:-} ]]; then
    # The first segments are still being filled with zeros.
    sleep 10
    limit_disk . wiops "$3"
    limit_disk . wbps $((${4:?MB is missing} * 1000000))
fi
metrics=$(sed -n 's/.*metrics at \(http[^ ]*\).*/\1/p' "$data/log")
if [[ -z $rate ]]; then
    highest=$(load "$broker" | number 'round(it["produced"]["requests_per_second"])')
    rate=$((highest / 2))
    echo "the broker takes $highest requests/s"
fi
start "$data/sink.log" "$bin/hutong-load" sink --listen 127.0.0.1:0 --cpu 0
sink=$at

printf '%12s %10s %10s | %30s | %30s | %s\n' 'requests/s' 'writes/s' 'bytes each' 'requests: p50, p90, p99 in ms' 'the disk alone' 'p90 to p90'
ratios=()
for ((pair = 0; pair < pairs; pair++)); do
    mapfile -t before < <(written)
    began=$EPOCHREALTIME
    requests=$(load "$broker" --rate "$rate" | number '*(it["latency"]["produce"][p] / 1e6 for p in ("p50_ns", "p90_ns", "p99_ns"))')
    mapfile -t after < <(written)
    read -r writes bytes < <(python3 -c "
count, size, seconds = ${after[0]} - ${before[0]}, ${after[1]} - ${before[1]}, $EPOCHREALTIME - $began
print(round(count / seconds), min(-(-size // count // 4096) * 4096, 1 << 20))")
    load "$sink" --rate "$rate" >"$data/beside" &
    pids+=($!)
    sleep 1
    disk=$(on_disk taskset -c 0 "$hutong" doctor "$data" --writes "$writes" --write-bytes "$bytes" --seconds 8 --json |
        number '*(it["checks"][1]["data"][p] / 1e3 for p in ("p50_us", "p90_us", "p99_us"))')
    wait "${pids[-1]}"
    unset 'pids[-1]'
    ratio=$(python3 -c "print(round(float('$requests'.split()[1]) / float('$disk'.split()[1]), 2))")
    ratios+=("$ratio")
    # shellcheck disable=SC2086
    printf '%12s %10s %10s | %10.2f%10.2f%10.2f | %10.2f%10.2f%10.2f | %s\n' "$rate" "$writes" "$bytes" $requests $disk "$ratio"
done
printf 'median: %s\n' "$(printf '%s\n' "${ratios[@]}" | sort -n | sed -n "$((pairs / 2 + 1))p")"
