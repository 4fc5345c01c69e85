#!/usr/bin/env bash
# What TLS costs. One shard on CPU 0 has a listener with TLS and one without, and gets its load from CPU 1. Each row is measured in pairs
# of short slices, whose order alternates. So a stall of the disk spoils a few pairs, and not the row. A row shows the medians of both
# sides, the median ratio of the pairs, and the range that holds the true median with a confidence of 90 % (from 5 pairs on).
# Usage: benches/tls.sh [SECONDS [PART...]]
#   SECONDS  for a row of throughput, default 10; a row of latency gets 2.5 times as long. All parts take 5.5 minutes then
#   PART     produce, fetch, handshakes or memory; default all
# With TMPDIR=/dev/shm, the journal is in memory and no disk takes part.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
seconds=${1:-10}
parts=${*:2}
parts=${parts:-produce fetch handshakes memory}
if [[ ! "$seconds $parts" =~ ^[1-9][0-9]*(\ (produce|fetch|handshakes|memory))+$ ]]; then
    echo "usage: benches/tls.sh [SECONDS [produce|fetch|handshakes|memory]...]" >&2
    exit 2
fi
# shellcheck source=benches/secured.sh
source benches/secured.sh
# The crowd's start counts in its short runs. This many are asked for, so that 2,000 a second are reached.
handshake_rate=2250
# Low enough to leave most of CPU 1 to the clients' side of the handshakes.
bystander_rate=1000
backlog_bytes=1000000000
ulimit -n "$(ulimit -H -n)"
idle=$(($(ulimit -n) > 5200 ? 5000 : $(ulimit -n) - 200))

"$hutong" cert create-ca "$data/tls" >/dev/null
"$hutong" cert create-node "$data/tls" --host 127.0.0.1 >/dev/null
port=$(broker_shards=3 free_ports)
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
    [[ $1 != mock ]] || to=("${plain[@]}" --mock-tls)
    taskset -c 1 "$bin/hutong-load" "${@:2}" "${to[@]}" --json >"$data/result" || grep -q 'rate was not held' "$data/result"
}
produce() {
    load "$1" produce --warmup 100ms "${@:2}"
    "$hutong" topic delete load "${plain[@]}" >/dev/null
}

# The measurements. Each takes a side and options, and prints its figure and the generator's own part in it.
requests() {
    produce "$@" --duration 500ms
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
# Its options are the key exchange and the CPUs of the handshakes.
bystander() {
    local crowd='' to=("${tls[@]}")
    [[ $1 != elsewhere ]] || to[1]=127.0.0.1:$((port + 2))
    if [[ $1 != alone ]]; then
        # In the idle class, the handshakes give up a CPU as soon as the shard or the other generator wants it.
        chrt --idle 0 taskset -c "$3" "$bin/hutong-load" handshakes "${to[@]}" --rate "$handshake_rate" \
            --key-exchange "$2" --duration 60s --json >"$data/crowd" &
        crowd=$!
        # Its start takes much CPU time, and isn't what is measured.
        sleep 0.1
    fi
    p99 tls --duration 500ms --connections 8 --rate "$bystander_rate"
    if [[ -n $crowd ]]; then
        kill "$crowd"
        # On a busy machine, the idle class may get no time for a single handshake.
        if wait "$crowd"; then number 'it["connections_per_second"]' <"$data/crowd"; else echo 0; fi >>"$data/reached.$1.$2"
    fi
}

# median NAME [COLUMN]: of a file in $data.
median() {
    cut -d ' ' -f "${2:-1}" "$data/$1" | python3 -c 'import statistics, sys; print(statistics.median(map(float, sys.stdin)))'
}
# table ONE OTHER OWN SECONDS: begins a table of two sides, whose rows take so long.
table() {
    sides=("$1" "$2")
    row_seconds=$4
    printf '\n%-52s %9s %9s | %-30s | %s\n' '' "$1" "$2" "$2 to $1" "$3"
}
# row TITLE MEASUREMENT OPTION...
row() {
    local pair turn side one=${sides[0]}.runs other=${sides[1]}.runs end=$((SECONDS + row_seconds))
    rm -f "$data/$one" "$data/$other"
    for ((pair = 0; pair == 0 || SECONDS < end; pair++)); do
        for turn in 0 1; do
            side=${sides[(pair + turn) % 2]}
            "$2" "$side" "${@:3}" >>"$data/$side.runs"
        done
    done
    printf '%-52s %9.0f %9.0f | %-30s | %6.0f %6.0f\n' "$1" "$(median "$one")" "$(median "$other")" \
        "$(paste "$data/$one" "$data/$other" | ratio)" "$(median "$one" 2)" "$(median "$other" 2)"
}
# Half of what TLS reached in the last row. Both sides get this rate.
half() {
    median tls.runs | number 'round(it / 2)'
}

part_produce() {
    local control half_small half_large large=(--connections 4 --record-bytes 1024)
    start
    table plain tls "generator's CPU in %" "$seconds"
    row 'requests/s of 100 B' requests --connections 8 --in-flight 512
    half_small=$(half)
    row 'requests/s of 16 KiB' requests "${large[@]}" --batch-records 16 --in-flight 64
    half_large=$(half)
    row 'requests/s of 64 KiB' requests "${large[@]}" --batch-records 64 --in-flight 16
    # With mock, the broker gets plain text from a generator that is as busy as with TLS. So the difference is what the shard adds.
    for control in plain mock; do
        table "$control" tls "generator's own delay, p99 in us" $((seconds * 5 / 2))
        row "p99 in us at half load, $half_small/s of 100 B" p99 --duration 200ms --connections 8 --rate "$half_small"
        row "p99 in us at half load, $half_large/s of 16 KiB" p99 --duration 200ms "${large[@]}" --batch-records 16 --rate "$half_large"
    done
}
part_fetch() {
    table plain tls "generator's CPU in %" "$seconds"
    start
    fill "$backlog_bytes" "${plain[@]}" --partitions 4
    row 'MB/s of Fetch, 1 MiB each, from disk' fetched
    start --journal-cache 2GiB
    fill "$backlog_bytes" "${plain[@]}" --partitions 4
    row 'MB/s of Fetch, 1 MiB each, from memory' fetched
}
part_handshakes() {
    local control exchange rate micros algorithms exchanges=(X25519MLKEM768 X25519)
    local -A cpus
    start
    echo
    for exchange in "${exchanges[@]}"; do
        load tls handshakes --key-exchange "$exchange" --duration "$((seconds * 300))ms" --pid "$broker_pid"
        read -r rate micros algorithms < <(
            number 'round(it["connections_per_second"]), round(it["broker_cpu_ns_each"] / 1e3), it["algorithms"]' <"$data/result"
        )
        echo "full handshakes/s, as fast as it goes: $rate, with $micros us of the broker's CPU each ($algorithms)"
        # If CPU 1 is too little for both generators, the handshakes also get what the shard leaves of CPU 0.
        cpus[$exchange]=1
        ((rate >= handshake_rate * 2)) || cpus[$exchange]=0,1
    done
    # A young journal writes zeros, which would lengthen the tail of both sides.
    fill "$backlog_bytes" "${plain[@]}"
    "$hutong" topic delete load "${plain[@]}" >/dev/null
    # Elsewhere, the same handshakes go to a second broker that only gets idle time. So the machine is as busy as beside them, and the
    # difference is what the shard adds (kernel-notes/013).
    chrt --idle 0 "$hutong" serve --no-page --data-dir "$data/other" --listeners "SSL://127.0.0.1:$((port + 2))" --shards 1 --cpus 0 \
        --ssl-certificate "$data/tls/node.crt" --ssl-key "$data/tls/node.key" 2>"$data/other.log" &
    for control in alone elsewhere; do
        table "$control" beside "generator's own delay, p99 in us" $((seconds * 5 / 2))
        for exchange in "${exchanges[@]}"; do
            row "p99 in us of $bystander_rate/s, handshakes with $exchange" bystander "$exchange" "${cpus[$exchange]}"
            printf '  handshakes/s beside: %.0f of %s, from CPU %s\n' "$(median "reached.beside.$exchange")" "$handshake_rate" "${cpus[$exchange]}"
        done
    done
}
part_memory() {
    local side
    echo
    for side in plain tls; do
        # A broker that has worked would use memory again that it has already.
        start
        load "$side" handshakes --hold "$idle" --duration 1s --pid "$broker_pid"
        printf 'KiB for each of %s idle connections, %s: %.1f\n' "$idle" "$side" "$(number 'it["broker_bytes_each"] / 1024' <"$data/result")"
    done
}

for part in $parts; do
    "part_$part"
done
