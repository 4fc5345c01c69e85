#!/usr/bin/env bash
# A shard on io_uring makes no futex call of its own under steady load. Counts those that one makes while a client produces, another reads,
# and segments are made, kept and deleted. Fails if there was any, or if the load didn't do all that.
# Calls of glibc's allocator are counted apart: it locks an arena, into which a helper thread may free memory at the same moment.
# Usage: benches/futex.sh [SECONDS]     (default 20; needs strace, and the right to trace)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
seconds=${1:-20}
command -v strace >/dev/null || { echo "strace isn't installed: apt-get install strace" >&2; exit 2; }
# shellcheck source=benches/built.sh
source benches/built.sh
data=$(mktemp -d)
load=''
stop() {
    [[ -z $load ]] || { kill "$load" && wait "$load"; } 2>/dev/null || true
    stop_broker || true
    rm -rf "$data"
}
trap stop EXIT
trap 'exit 130' INT TERM
fail() {
    echo "$*" >&2
    exit 1
}
# A kept segment is a dense file that begins like a segment.
kept_segments() {
    local file
    for file in "$data"/broker/group-*/dense-*.records; do
        if cmp -s -n 4 "$file" <(echo HTJS); then echo "$file"; fi
    done
}

broker_shards=1
port=$(free_ports)
export HUTONG_BOOTSTRAP=127.0.0.1:$port
# On epoll, a shard wakes a thread for each disk operation.
start_broker "$data/broker" "$port" "$data/log" --io io-uring --segment-bytes 32MiB --journal-bytes 32MiB
"$hutong" topic create load --partitions 4 --config retention.bytes=$((64 << 20)) >/dev/null
"$bin/hutong-load" e2e --connections 4 --consumers 2 --partitions 4 --rate 800 --record-bytes 1024 --batch-records 64 \
    --warmup 0s --duration $((seconds + 30))s >"$data/load" 2>&1 &
load=$!
# The load is steady once the first segment was kept.
for _ in $(seq 200); do
    [[ -z $(kept_segments) ]] || break
    sleep 0.1
done
kept=$(kept_segments)
# The thread that was started first is the shard; what it starts, for calls that block, is named like it.
shard=$(grep -l '^shard-0' /proc/"$broker_pid"/task/*/comm | cut -d / -f 5 | sort -n | head -1 || true)
[[ -n $shard ]] || fail "the broker has no thread named shard-0"
status=0
timeout -s INT "$seconds" strace -qq -k -e trace=futex -o "$data/calls" -p "$shard" || status=$?
((status == 124)) || fail "strace ended with $status; may we trace?"
kill -0 "$load" || fail "the load has ended: $(<"$data/load")"
new=$(comm -13 <(echo "$kept") <(kept_segments) | wc -w) gone=$(comm -23 <(echo "$kept") <(kept_segments) | wc -w)
# Each call is followed by its stack. Only glibc itself has locks of this kind.
all=$(grep -c '^futex' "$data/calls" || true)
of_allocator=$(grep -cE '__lll_lock_(wait|wake)_private' "$data/calls" || true)
echo "shard-0 made $((all - of_allocator)) futex calls in $seconds s of steady load, and its allocator $of_allocator"
((new > 0 && gone > 0)) || fail "$new segments were kept and $gone deleted, which proves nothing: give it more seconds"
((all == of_allocator)) || fail "$(<"$data/calls")"
