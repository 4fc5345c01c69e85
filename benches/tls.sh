#!/usr/bin/env bash
# What TLS costs. One shard on CPU 0 has a listener with TLS and one without, and gets its load from CPU 1. Each row is measured in pairs
# of short slices, in random order. So a stall of the disk spoils a few pairs, and not the row. A row shows the medians of both
# sides, the median ratio of the pairs, and the range that holds the true median with a confidence of 90 % (from 5 pairs on).
# Usage: benches/tls.sh [SECONDS [PART...]]
#   SECONDS  for a row of throughput, default 10; a row of latency gets 2.5 times as long. All parts take 5.5 minutes then
#   PART     produce, latency, fetch, handshakes or memory; default all
# With TMPDIR=/dev/shm, the journal is in memory and no disk takes part.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
seconds=${1:-10}
parts=${*:2}
parts=${parts:-produce latency fetch handshakes memory}
if [[ ! "$seconds $parts" =~ ^[1-9][0-9]*(\ (produce|latency|fetch|handshakes|memory))+$ ]]; then
    echo "usage: benches/tls.sh [SECONDS [produce|latency|fetch|handshakes|memory]...]" >&2
    exit 2
fi
# shellcheck source=benches/secured.sh
source benches/secured.sh
# The crowd's start counts in its short runs. This many are asked for, so that 2,000 a second are reached.
handshake_rate=2250
# Low enough to leave most of CPU 1 to the clients' side of the handshakes.
bystander_rate=1000
backlog_bytes=1000000000
# The shapes of requests, and how many each connection has in flight at full load.
declare -A shapes=(
    ['100 B']='--connections 8'
    ['16 KiB']='--connections 4 --record-bytes 1024 --batch-records 16'
    ['64 KiB']='--connections 4 --record-bytes 1024 --batch-records 64'
)
declare -A in_flight=(['100 B']=512 ['16 KiB']=64 ['64 KiB']=16)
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
    [[ $1 != plain* ]] || to=("${plain[@]}")
    taskset -c 1 "$bin/hutong-load" "${@:2}" "${to[@]}" --json >"$data/result" || grep -q 'rate was not held' "$data/result"
}
produce() {
    load "$1" produce --warmup 100ms "${@:2}"
    "$hutong" topic delete load "${plain[@]}" >/dev/null
}

# The measurements. Each takes a side and options, and prints its figure and the generator's own part in it.
requests() {
    local shape
    read -ra shape <<<"${shapes[$2]}"
    produce "$1" "${shape[@]}" --in-flight "${in_flight[$2]}" --duration 500ms
    number 'it["produced"]["requests_per_second"], it["generator_cpu"] * 100' <"$data/result"
}
p99() {
    produce "$@"
    number 'it["latency"]["produce"]["p99_ns"] / 1e3, it["generator_lag"]["p99_ns"] / 1e3' <"$data/result"
}
# Each side gets half of its own highest rate, but plain-as-tls gets that of TLS. The highest rate changes with a shared machine's other
# work. So it is the median of the last three measurements, of which one is made before every sixth pair.
half_loaded() {
    local shape
    read -ra shape <<<"${shapes[$2]}"
    ((pair % 6 != 0 || turn != 0)) || find_halves "$2"
    p99 "$1" "${shape[@]}" --rate "$(tail -n 1 "$data/half.${1#plain-as-}")" --duration 200ms
}
find_halves() {
    local side
    for side in $(shuf -e plain tls); do
        requests "$side" "$1" >>"$data/full.$side"
        tail -n 3 "$data/full.$side" >"$data/recent"
        median recent | number 'round(it / 2)' >>"$data/half.$side"
    done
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
# measure MEASUREMENT OPTION...: for each side in turn, until the row's time is up. The measurement sees $pair and $turn.
measure() {
    local pair turn side end=$((SECONDS + row_seconds))
    rm -f "$data"/*.runs
    for ((pair = 0; pair == 0 || SECONDS < end; pair++)); do
        turn=0
        for side in $(shuf -e "${sides[@]}"); do
            "$1" "$side" "${@:2}" >>"$data/$side.runs"
            turn=$((turn + 1))
        done
    done
}
# show TITLE ONE OTHER: compares two sides of what was measured last.
show() {
    local one=$2.runs other=$3.runs
    printf '%-52s %9.0f %9.0f | %-30s | %6.0f %6.0f\n' "$1" "$(median "$one")" "$(median "$other")" \
        "$(paste "$data/$one" "$data/$other" | ratio)" "$(median "$one" 2)" "$(median "$other" 2)"
}
# row TITLE MEASUREMENT OPTION...
row() {
    measure "${@:2}"
    show "$1" "${sides[@]}"
}

part_produce() {
    local size
    start
    table plain tls "generator's CPU in %" "$seconds"
    for size in '100 B' '16 KiB' '64 KiB'; do
        row "requests/s of $size" requests "$size"
    done
}
part_latency() {
    local size
    start
    table plain tls "generator's own delay, p99 in us" $((seconds * 5 / 2))
    sides+=(plain-as-tls)
    for size in '100 B' '16 KiB'; do
        rm -f "$data"/full.* "$data"/half.*
        find_halves "$size"
        find_halves "$size"
        measure half_loaded "$size"
        show "p99 in us of $size, each at its own half load" plain tls
        show "p99 in us of $size, both at the half load of TLS" plain-as-tls tls
        printf '%-52s %9.0f %9.0f\n' '  half load in requests/s' "$(median half.plain)" "$(median half.tls)"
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
