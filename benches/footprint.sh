#!/usr/bin/env bash
# How soon a node is ready, and how much disk and memory it takes: the figures of docs/performance.md.
# Usage: benches/footprint.sh     (about 15 seconds; $HUTONG_BIN names a broker with hutong-load beside it)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=benches/built.sh
source benches/built.sh
work=$(mktemp -d)
trap 'stop_broker || true; rm -rf "$work"' EXIT

# start OPTION...: starts a broker and times its ready line. start_broker looks too seldom for that.
start() {
    local began=${EPOCHREALTIME//[.,]/} line
    : >"$work/log"
    "$hutong" serve --data-dir "$work/data" --listen 127.0.0.1:0 --page 127.0.0.1:0 "$@" 2>"$work/log" &
    broker_pid=$!
    until line=$(grep -m 1 '^hutong ready:' "$work/log"); do
        broker_is_alive || { cat "$work/log" >&2 && exit 1; }
        sleep 0.002
    done
    ready="$(((${EPOCHREALTIME//[.,]/} - began) / 1000)) ms"
    address=$(grep -o '127\.0\.0\.1:[0-9]*' <<<"$line")
}

# row WHAT: prints the figures, once the broker has had a moment to make what it makes ahead.
row() {
    sleep 1
    printf '| %s | %s | %s MB | %s MB |\n' "$1" "$ready" "$(du -s -B 1000000 "$work/data" | cut -f 1)" \
        "$(awk '/^VmHWM:/ { printf "%.0f", $2 * 1024 / 1e6 }' "/proc/$broker_pid/status")"
    ready=
}

load() {
    "$bin/hutong-load" "$@" --brokers "$address" --warmup 0s --duration 2s --record-bytes 1000 >"$work/load" 2>&1 ||
        { cat "$work/load" >&2 && exit 1; }
}

echo '| node | ready after | disk | most memory |'
echo '|---|---|---|---|'
start --dev
row 'dev, first start'
load e2e --partitions 10 --batch-records 10 --rate 1500
row 'dev, 30,000 records of 1 kB written and read'
stop_broker
rm -rf "$work/data"

start --shards 16 --no-pin
row '16 shards, first start'
load produce --partitions 16 --rate 200
row '16 shards, 400 records'
stop_broker
start --shards 16 --no-pin
row '16 shards, second start'
