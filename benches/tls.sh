#!/usr/bin/env bash
# What TLS costs. One shard on CPU 0 has a listener with TLS and one without, and gets its load from CPU 1. Each row is measured in pairs
# whose order alternates. It shows the medians of both sides, and the median, lowest and highest ratio of the pairs.
# Usage: benches/tls.sh [PAIRS [SECONDS [PART...]]]
#   PAIRS    default 5; about 40 s each
#   SECONDS  of each measurement, default 2
#   PART     produce, fetch, handshakes or memory; default all
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
pairs=${1:-5}
seconds=${2:-2}
parts=${*:3}
parts=${parts:-produce fetch handshakes memory}
if [[ ! "$pairs $seconds $parts" =~ ^[1-9][0-9]*\ [0-9]+(\.[0-9]+)?(\ (produce|fetch|handshakes|memory))+$ ]]; then
    echo "usage: benches/tls.sh [PAIRS [SECONDS [produce|fetch|handshakes|memory]...]]" >&2
    exit 2
fi
# shellcheck source=benches/secured.sh
source benches/secured.sh
handshake_rate=2000
# Low enough to leave most of CPU 1 to the clients' side of the handshakes.
bystander_rate=5000
backlog_bytes=1000000000
ulimit -n "$(ulimit -H -n)"
idle=$(($(ulimit -n) > 5200 ? 5000 : $(ulimit -n) - 200))

"$hutong" cert create-ca "$data/tls" >/dev/null
"$hutong" cert create-node "$data/tls" --host 127.0.0.1 >/dev/null
port=$(free_ports)
plain=(--bootstrap "127.0.0.1:$port")
tls=(--bootstrap "127.0.0.1:$((port + 1))" --ssl-ca "$data/tls/ca.crt")

start() {
    serve --listeners "PLAINTEXT://127.0.0.1:$port,SSL://127.0.0.1:$((port + 1))" --shards 1 --cpus 0 \
        --ssl-certificate "$data/tls/node.crt" --ssl-key "$data/tls/node.key" "$@"
}
# load SIDE ARGUMENT...: runs hutong-load, and leaves its result in $data/result. A rate that was not held is told, and is a result.
load() {
    local to=("${tls[@]}")
    [[ $1 != plain ]] || to=("${plain[@]}")
    taskset -c 1 "$bin/hutong-load" "${@:2}" "${to[@]}" --json >"$data/result" || grep -q 'rate was not held' "$data/result"
}
produce() {
    load "$1" produce --warmup 300ms --duration "${seconds}s" "${@:2}"
    "$hutong" topic delete load "${plain[@]}" >/dev/null
}

# The measurements. Each takes a side and options, and prints its figure and the generator's own part in it.
requests() {
    produce "$@"
    number 'it["produced"]["requests_per_second"], it["generator_cpu"] * 100' <"$data/result"
}
p99() {
    produce "$@"
    number 'it["latency"]["produce"]["p99_ns"] / 1e3, it["generator_lag"]["p99_ns"] / 1e3' <"$data/result"
}
fetched() {
    load "$1" consume --until-end --connections 4
    number 'it["consumed"]["megabytes_per_second"], it["generator_cpu"] * 100' <"$data/result"
}
bystander() {
    local crowd=
    if [[ $1 == beside ]]; then
        # In the idle class, the handshakes give up CPU 1 as soon as the other generator wants it.
        chrt --idle 0 taskset -c 1 "$bin/hutong-load" handshakes "${tls[@]}" --rate "$handshake_rate" \
            --duration "$((${seconds%.*} + 60))s" --json >"$data/crowd" &
        crowd=$!
    fi
    p99 tls --connections 8 --rate "$bystander_rate"
    if [[ -n $crowd ]]; then
        kill "$crowd"
        wait "$crowd"
        number 'it["connections_per_second"]' <"$data/crowd" >>"$data/reached"
    fi
}

# median NAME [COLUMN]: of a file in $data.
median() {
    cut -d ' ' -f "${2:-1}" "$data/$1" | python3 -c 'import statistics, sys; print(statistics.median(map(float, sys.stdin)))'
}
# table ONE OTHER OWN: begins a table of two sides.
table() {
    sides=("$1" "$2")
    printf '\n%-46s %10s %10s | %-20s | %s\n' '' "$1" "$2" "$2 to $1" "$3"
}
# row TITLE MEASUREMENT OPTION...
row() {
    local pair turn side one=${sides[0]}.runs other=${sides[1]}.runs
    rm -f "$data/$one" "$data/$other"
    for ((pair = 0; pair < pairs; pair++)); do
        for turn in 0 1; do
            side=${sides[(pair + turn) % 2]}
            "$2" "$side" "${@:3}" >>"$data/$side.runs"
        done
    done
    paste "$data/$one" "$data/$other" | awk '{ print $3 / $1 }' | sort -g >"$data/ratios"
    printf '%-46s %10.0f %10.0f | %5.2f (%.2f to %.2f) | %6.0f %6.0f\n' "$1" "$(median "$one")" "$(median "$other")" \
        "$(median ratios)" "$(head -n 1 "$data/ratios")" "$(tail -n 1 "$data/ratios")" "$(median "$one" 2)" "$(median "$other" 2)"
}
# Half of what TLS reached in the last row. Both sides get this rate.
half() {
    median tls.runs | number 'round(it / 2)'
}

part_produce() {
    local half_small half_large large=(--connections 4 --record-bytes 1024)
    start
    table plain tls "generator's CPU in %"
    row 'requests/s of 100 B' requests --connections 8 --in-flight 512
    half_small=$(half)
    row 'requests/s of 16 KiB' requests "${large[@]}" --batch-records 16 --in-flight 64
    half_large=$(half)
    row 'requests/s of 64 KiB' requests "${large[@]}" --batch-records 64 --in-flight 16
    table plain tls "generator's own delay, p99 in us"
    row "p99 in us at half load, $half_small/s of 100 B" p99 --connections 8 --rate "$half_small"
    row "p99 in us at half load, $half_large/s of 16 KiB" p99 "${large[@]}" --batch-records 16 --rate "$half_large"
}
part_fetch() {
    table plain tls "generator's CPU in %"
    start
    fill "$backlog_bytes" "${plain[@]}" --partitions 4
    row 'MB/s of Fetch, 1 MiB each, from disk' fetched
    start --journal-cache 2GiB
    fill "$backlog_bytes" "${plain[@]}" --partitions 4
    row 'MB/s of Fetch, 1 MiB each, from memory' fetched
}
part_handshakes() {
    local pair
    start
    table alone beside "generator's own delay, p99 in us"
    row "p99 in us of $bystander_rate/s beside $handshake_rate handshakes/s" bystander
    printf 'handshakes/s that were made meanwhile: %.0f\n' "$(median reached)"
    for ((pair = 0; pair < pairs; pair++)); do
        load tls handshakes --duration "${seconds}s" --pid "$broker_pid"
        number 'it["connections_per_second"], it["broker_cpu_ns_each"] / 1e3' <"$data/result" >>"$data/highest"
    done
    printf "\nfull handshakes/s, as fast as it goes: %.0f, with %.0f us of the broker's CPU each\n" "$(median highest)" "$(median highest 2)"
}
part_memory() {
    local side
    echo
    for side in plain tls; do
        # A broker that has worked would use memory again that it has already.
        start
        load "$side" handshakes --hold "$idle" --duration "${seconds}s" --pid "$broker_pid"
        printf 'KiB for each of %s idle connections, %s: %.1f\n' "$idle" "$side" "$(number 'it["broker_bytes_each"] / 1024' <"$data/result")"
    done
}

for part in $parts; do
    "part_$part"
done
