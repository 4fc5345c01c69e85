#!/usr/bin/env bash
# What settling and compaction cost. One shard on CPU 0 gets its load from CPU 1. Needs curl and kcat, and room for KEPT and 15 journals.
# Usage: benches/settling.sh [ROUNDS [JOURNAL [KEPT [PART...]]]]
#   ROUNDS   of which medians are shown, with the lowest and the highest; default 3
#   JOURNAL  its size in MiB, default 256. Loads grow with it; 32, the least, only shows that the parts work
#   KEPT     MiB that the part `start` keeps, default 6144
#   PART     default all:
#     produce     batches of 64 KiB for ten times the journal's size, to the disk's raw writes
#     tail        the p99 of producers while the broker settles and compacts, to that without
#     disk        the space that 1,000 small records a second take
#     partition   what is read from the disk for one partition of 10,000
#     compaction  its speed on one CPU, and its memory
#     start       after kill -9, and the memory for what is settled
# DISK_MB=250 lets a cgroup limit reads and writes to that many MB/s each, like a cloud's disk. That takes root.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/.."
rounds=${1:-3}
journal_mib=${2:-256}
kept_mib=${3:-6144}
all='produce tail disk partition compaction start'
parts=${*:4}
parts=${parts:-$all}
if [[ ! "$rounds $journal_mib $kept_mib $parts " =~ ^([1-9][0-9]*\ ){3}((${all// /|})\ )+$ ]] || ((journal_mib < 32 || kept_mib < 4 * journal_mib)); then
    echo "usage: benches/settling.sh [ROUNDS [JOURNAL [KEPT [${all// /|}]...]]], in MiB: JOURNAL from 32, KEPT from four times that" >&2
    exit 2
fi
fail() {
    echo "$1" >&2
    exit 1
}
hash curl kcat || fail 'install them: apt-get install curl kcat'
# shellcheck source=benches/secured.sh
source benches/secured.sh
if [[ -n ${DISK_MB:-} ]]; then
    # shellcheck source=benches/own_disks.sh
    source benches/own_disks.sh
    make_cgroup
    trap 'remove_disks; rm -rf "$data"' EXIT
    limit_disk . rbps $((DISK_MB * 1000000))
    limit_disk . wbps $((DISK_MB * 1000000))
    (DISK_MB='' on_disk benches/settling.sh "$@")
    exit
fi
port=$(broker_shards=5 free_ports)
export HUTONG_BOOTSTRAP=127.0.0.1:$port
# Segments have their default size if two of them fit in the journal.
segment_mib=$((journal_mib >= 256 ? 128 : 32))
batches=(--batch-records 64 --record-bytes 1024 --connections 4)
large=("${batches[@]}" --in-flight 16)

calc() {
    awk "BEGIN { printf \"%.6f\n\", $1 }"
}
# spread NAME COLUMN DECIMALS: the median, lowest and highest of a column of a file in $data.
spread() {
    cut -d ' ' -f "$2" "$data/$1" | sort -g |
        awk "{ v[NR] = \$1 } END { printf \"%.$3f (%.$3f to %.$3f)\", (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2, v[1], v[NR] }"
}
median() {
    spread "$1" "$2" 6 | cut -d ' ' -f 1
}
# metric NAME: the first line that begins so.
metric() {
    curl -fsS --noproxy '*' "http://127.0.0.1:$((port + 1))/metrics" |
        awk -v name="$1" '!found && index($1, name) == 1 { found = 1; printf "%.15g\n", $2 } END { if (!found) print -1 }'
}
# total NAME: bytes of the one group.
total() {
    metric "hutong_group_$1_bytes_total"
}
# process FILE FIELD: what the kernel knows of the broker.
process() {
    awk -v field="$2:" '$1 == field { print $2 }' "/proc/$broker_pid/$1"
}
topic() {
    "$hutong" topic "$@" >"$data/said" 2>&1 || fail "$(<"$data/said")"
}
# await COMMAND...: until it succeeds. It gives up when the broker has written nothing for 20 s.
await() {
    local since=$SECONDS seen=0 moved
    until "$@"; do
        broker_is_alive || fail "the broker has ended: $(tail "$data/log")"
        if ((SECONDS >= since + 20)); then
            moved=$(process io write_bytes)
            ((moved > seen)) || fail "the broker writes nothing, and '$*' doesn't come true: $(tail "$data/log")"
            since=$SECONDS seen=$moved
        fi
        sleep 0.1
    done
}
has_reached() {
    (($(total "$1") >= $2))
}
# A segment is settled once a whole journal lies behind it.
has_caught_up() {
    (($(metric hutong_group_journal_bytes) <= journal + segment))
}
is_settled() {
    (($(metric "hutong_topic_settled_bytes{topic=\"$1\"}") >= $2))
}

# start [JOURNAL_MIB [SEGMENT_MIB]]: on an empty directory.
start() {
    journal=$((${1:-$journal_mib} << 20)) segment=$((${2:-$segment_mib} << 20))
    # The scrub would count as reads of what is measured. Compaction gets its default memory with the default JOURNAL.
    options=(--listen "$HUTONG_BOOTSTRAP" --metrics "127.0.0.1:$((port + 1))" --shards 1 --cpus 0 --scrub-per-second 0
        --journal-bytes "$journal" --segment-bytes "$segment" --compaction-memory "$((journal_mib / 4))MiB")
    serve "${options[@]}"
}
# again [COMMAND...]: starts on the same directory, with none of its files in the kernel's cache. $took is the time until it is ready.
again() {
    local began
    find "$data/broker" -type f -exec dd if={} iflag=nocache count=0 status=none ';'
    : >"$data/log"
    began=$EPOCHREALTIME
    "$@" "$hutong" serve --no-page --data-dir "$data/broker" "${options[@]}" 2>"$data/log" &
    broker_pid=$!
    until [[ $(<"$data/log") == *'hutong ready:'* ]]; do
        broker_is_alive || fail "the broker doesn't start: $(tail "$data/log")"
        sleep 0.002
    done
    took=$(calc "$EPOCHREALTIME - $began")
}
# begin_load OPTION...: produces in the background, until end_load.
begin_load() {
    "$bin/hutong-load" produce --cpus 1 --warmup 0s --duration 600m --json "$@" >"$data/load" &
    load_pid=$!
}
end_load() {
    kill "$load_pid"
    wait "$load_pid" || grep -q 'rate was not held' "$data/load" || fail "the load has failed: $(<"$data/load")"
}
# produce BYTES OPTION...: at least so many.
produce() {
    local goal=$(($(total record) + $1))
    begin_load "${@:2}"
    await has_reached record "$goal"
    end_load
}
# settle TOPIC: pushes all records of the only topic out of the journal.
settle() {
    local bytes
    bytes=$(total record)
    produce $((journal + segment)) --topic filler "${large[@]}"
    topic delete filler
    await is_settled "$1" "$bytes"
}

# raw HOW: MB/s of the disk alone. The file is as large as a journal gets here: a disk's cache would absorb writes that come back to the
# same few megabytes.
raw() {
    "$interpreter" benches/raw_writes.py "$data/raw" $((4 * journal)) "$1"
}
# raw_beside MB: durable writes while so many MB/s of requests go to a broker that only answers. A virtual disk needs CPU time, too.
raw_beside() {
    local sink at=127.0.0.1:$((port + 2))
    taskset -c 0 "$bin/hutong-load" sink --listen "$at" >/dev/null 2>&1 &
    sink=$!
    sleep 0.2
    begin_load --bootstrap "$at" "${batches[@]}" --rate "$(calc "$1 * 1e6 / 2^16")"
    sleep 0.1
    raw durable
    end_load
    kill "$sink"
    wait "$sink" || true
}
# sustained NAME RETENTION_BYTES: the journal is full before and after, so that as much has to leave it as is produced.
sustained() {
    local new again durable bytes copied began acknowledged speed written read
    topic create load --partitions 4 --config "retention.bytes=$2"
    # Enough to write each segment of the ring once.
    produce $((journal + 4 * segment)) "${large[@]}"
    # What has expired needs no work, though its segments stay until the next checkpoint.
    (($2 > 0)) || await has_caught_up
    await is_idle
    new=$(raw new) again=$(raw again)
    bytes=$(total record) copied=$(($(total settled) - $(total kept))) began=$EPOCHREALTIME
    written=$(process io write_bytes) read=$(process io read_bytes)
    produce $((10 * journal)) "${large[@]}"
    acknowledged=$EPOCHREALTIME
    bytes=$(($(total record) - bytes))
    (($2 > 0)) || await has_caught_up
    speed=$(calc "$bytes / 1e6 / ($EPOCHREALTIME - $began)")
    copied=$(($(total settled) - $(total kept) - copied))
    written=$(($(process io write_bytes) - written)) read=$(($(process io read_bytes) - read))
    topic delete load
    await is_idle
    durable=$(raw_beside "$speed")
    echo "$speed $(calc "$bytes / 1e6 / ($acknowledged - $began)") $(calc "$copied / $bytes") $new $(calc "$speed / $new")" \
        "$again $(calc "$speed / $again") $durable $(calc "$speed / $durable")" \
        "$(calc "$written / $bytes") $(calc "$read / $bytes")" >>"$data/$1"
}
part_produce() {
    local round name
    start
    for ((round = 0; round < rounds; round++)); do
        sustained 'retention of a quarter of the journal' $((journal / 16))
        sustained 'all kept' -1
    done
    for name in 'all kept' 'retention of a quarter of the journal'; do
        echo "$name: $(spread "$name" 1 0) MB/s until settling has caught up, $(spread "$name" 2 0) until the last answer"
        echo "  share of the bytes that were copied: $(spread "$name" 3 2)"
        echo "  for each byte of batches, the broker wrote $(spread "$name" 10 2) and read $(spread "$name" 11 2)"
        echo "  $(spread "$name" 5 2) of raw writes to a new file, $(spread "$name" 4 0) MB/s"
        echo "  $(spread "$name" 7 2) of raw writes over written blocks, $(spread "$name" 6 0) MB/s"
        echo "  $(spread "$name" 9 2) of durable writes over them beside the same requests, $(spread "$name" 8 0) MB/s"
    done
}

is_idle() {
    local before
    before=$(grep _bytes "/proc/$broker_pid/io")
    sleep 0.5
    [[ $(grep _bytes "/proc/$broker_pid/io") == "$before" ]]
}

# address SIDE: commands go to this side's broker.
address() {
    broker_pid=${pids[$1]} port=${ports[$1]}
    HUTONG_BOOTSTRAP=127.0.0.1:$port
}
# slice SIDE RATE TIME: the broker only runs for this time, and under load. It would hurry its jobs while nobody writes.
slice() {
    local before megabytes
    address "$1"
    begin_load "${keyed[@]}" --rate "$journal_mib"
    sleep 0.1
    kill -CONT "$broker_pid"
    sleep 0.1
    before=$(process io read_bytes)
    "$bin/hutong-load" produce --cpus 1 --connections 8 --rate "$2" --warmup 100ms --duration "$3" --json >"$data/result" ||
        grep -q 'rate was not held' "$data/result"
    megabytes=$((($(process io read_bytes) - before) / 10 ** 6))
    end_load
    kill -STOP "$broker_pid"
    number "it['latency']['produce']['p99_ns'] / 1e6, $megabytes" <"$data/result"
}
# Two brokers get the same load in turn. One keeps all records. The other one's expire in its journal, so it has no jobs. Slices are
# short, so that both sides of a pair meet the same state of the machine.
part_tail() {
    local side keyed=(--topic keyed --keys 100000 --batch-records 512)
    local -A pids ports=([with]=$port [without]=$((port + 3))) kept=([with]=-1 [without]=4096)
    # Small segments, so that many are settled.
    start "$journal_mib" 32
    "$hutong" serve --no-page --data-dir "$data/other" --listen "127.0.0.1:${ports[without]}" \
        --metrics "127.0.0.1:$((ports[without] + 1))" "${options[@]:4}" 2>"$data/other.log" &
    pids=([with]=$broker_pid [without]=$!)
    await grep -qs 'hutong ready:' "$data/other.log"
    for side in without with; do
        address "$side"
        # Neither side should meet new segments.
        produce $((2 * journal)) --topic filler "${large[@]}"
        topic delete filler
        topic create load --config "retention.bytes=${kept[$side]}"
        topic create keyed --config "retention.bytes=${kept[$side]}" --config cleanup.policy=compact,delete
        [[ $side == without ]] || produce $((journal + segment)) "${keyed[@]}" --in-flight 4
        await is_idle
        kill -STOP "$broker_pid"
        # Settling begins at a pace that may be too gentle. What counts is the one that keeps up.
        slice "$side" $((journal_mib * 4)) 20s >/dev/null
    done
    # The higher rate keeps both CPUs awake. A virtual machine may be paused for that, which hides much (kernel-notes/013).
    tail_at $((journal_mib * 4))
    tail_at $((journal_mib * 20))
    for side in without with; do
        address "$side"
        kill -CONT "$broker_pid"
        echo "MB in all, $side: $(($(total settled) / 10 ** 6)) settled, $(($(total compacted) / 10 ** 6)) compacted"
    done
    address with
    (($(total compacted) > 0)) || echo "these ratios don't count, since nothing was compacted: the machine is busy, or JOURNAL too small"
    stop_all
    rm -r "$data/other"
}
tail_at() {
    local pair side sides=(with without)
    rm -f "$data"/with*
    for ((pair = 0; pair < 10 * rounds; pair++)); do
        for side in "${sides[pair % 2]}" "${sides[1 - pair % 2]}"; do
            slice "$side" "$1" 1s >>"$data/$side"
        done
    done
    echo "p99 of $1 small requests/s beside $((journal_mib * 512)) records/s with keys, to that without:" \
        "$(paste "$data/without" "$data/with" | ratio)"
    for side in "${sides[@]}"; do
        echo "  $side: $(spread "$side" 1 2) ms, while jobs read $(spread "$side" 2 0) MB in a slice"
    done
}

# space TEST...: bytes that the file system has given to these files.
space() {
    find "$data/broker" -ignore_readdir_race -type f "$@" -printf '%b\n' | awk '{ blocks += $1 } END { printf "%.0f\n", blocks * 512 }'
}
part_disk() {
    local round dense kept rest=()
    # The smallest journal, because this load takes 8 s for each 32 MiB.
    start 32 32
    begin_load --rate 1000 --spacing even
    for ((round = 0; round < rounds; round++)); do
        await has_reached settled $(($(total settled) + 1))
        await has_caught_up
        rest+=($(($(space ! -name 'dense-*') >> 20)))
    done
    end_load
    # The sizes of topics may be a second old.
    sleep 1.5
    dense=$(space -name 'dense-*') kept=$(metric 'hutong_topic_settled_bytes{topic="load"}')
    printf 'dense files take %.3f times their batches: %s bytes for %s\n' "$(calc "$dense / $kept")" "$dense" "$kept"
    echo "  MiB of the journal and all other files, after each settled segment: ${rest[*]}"
}

part_partition() {
    local round each before records
    start
    # Too few files for a merge, which would make the blocks larger.
    produce $((3 * segment)) --partitions 10000 --connections 8 --in-flight 2048
    each=$(($(total record) / $(metric hutong_group_records_total)))
    settle load
    await is_idle
    for ((round = 1; round <= rounds; round++)); do
        before=$(process io read_bytes)
        records=$(kcat -b "$HUTONG_BOOTSTRAP" -C -t load -p $((round * 9999 / rounds)) -o beginning -e -q -f '\n' | wc -l)
        echo "$(calc "($(process io read_bytes) - $before) / ($records * $each)") $((records * each))" >>"$data/reads"
    done
    echo "one partition of 10,000: $(spread reads 1 2) times its own bytes are read from the disk"
    echo "  it has $(spread reads 2 0) bytes in batches of $each, settled from segments of $((segment >> 20)) MiB"
}

has_read() {
    (($(process io read_bytes) > $1))
}
# The dirty ratio may be a second old, so $ended is when the last round was counted.
is_clean() {
    local now ratio
    ratio=$(metric 'hutong_topic_dirty_ratio{topic="keyed"}') now=$(total compacted)
    ((now == compacted)) || compacted=$now ended=$EPOCHREALTIME
    [[ $ratio == 0 ]] && ((compacted > 0))
}
# compact RECORDS KEYS: settles them in a plain topic, and then changes its policy.
compact() {
    local bytes memory cpu before began ended compacted=0
    start "$segment_mib"
    topic create keyed
    # hutong-load repeats a few batches, which have too few keys. A key's records lie far apart, and most batches lose only some.
    awk -v records="$1" -v keys="$2" 'BEGIN {
        for (i = 0; i < records; i++) printf "key-%09d:%0100d\n", i < keys ? i : rand() * keys, i
    }' | kcat -b "$HUTONG_BOOTSTRAP" -P -t keyed -K : -X batch.size=65536 -X linger.ms=50
    bytes=$(total record)
    settle keyed
    # A broker that has worked would use memory again that it has already.
    stop_broker
    again taskset -c 0
    await is_idle
    # Resets the peak.
    echo 5 >"/proc/$broker_pid/clear_refs"
    memory=$(process status VmRSS) cpu=$(metric process_cpu_seconds_total) before=$(process io read_bytes)
    topic alter keyed --config cleanup.policy=compact --config min.cleanable.dirty.ratio=0
    # The wait until the work is planned doesn't count.
    await has_read $((before + (1 << 20)))
    began=$(calc "$EPOCHREALTIME - 0.1")
    await is_clean
    printf '%10s %10s %8.0f %8.0f %14.0f %8.0f %18.0f %16s\n' "$1" "$2" "$(calc "$bytes / 1e6")" \
        "$(calc "$(metric 'hutong_topic_bytes{topic="keyed"}') / 1e6")" "$(calc "$compacted / 1e6")" \
        "$(calc "$bytes / 1e6 / ($ended - $began)")" \
        "$(calc "$bytes / 1e6 / ($(metric process_cpu_seconds_total) - $cpu)")" "$((($(process status VmHWM) - memory) >> 10))"
}
part_compaction() {
    local records=$((journal_mib * 16000))
    echo "values of 100 bytes, one run each; the keys of the last row don't fit in the --compaction-memory of $((journal_mib / 4)) MiB"
    printf '%10s %10s %8s %8s %14s %8s %18s %16s\n' records keys MB 'MB left' 'MB in rounds' MB/s 'MB a CPU second' 'MiB more memory'
    compact "$records" $((records / 4))
    compact "$records" "$records"
}

# restarts NAME: the times of starts that have no journal to read again.
restarts() {
    local round
    for ((round = 0; round < 2 * rounds - 1; round++)); do
        again
        echo "$took" >>"$data/$1"
        stop_broker
    done
}
# How many blocks the directories of the dense files list. docs/dev/journal-format.md draws them.
blocks() {
    local file directory skip count=0
    for file in "$data"/broker/group-*/dense-*.records; do
        directory=$(tail -c 4096 "$file" | od -An -t u8 -j 24 -N 8)
        # The directory of a kept segment begins with the place of its lists.
        skip=$(($(tail -c 4096 "$file" | od -An -t u1 -j 9 -N 1) > 3 ? 8 : 0))
        count=$((count + $(od -An -t u4 -j $(($(stat -c %s "$file") - 2 * 4096 - directory + skip)) -N 4 "$file")))
    done
    echo "$count"
}
part_start() {
    local round dense count more
    start
    produce $((kept_mib << 20)) --partitions 4 "${large[@]}"
    await has_caught_up
    for ((round = 1; round <= rounds; round++)); do
        # The kills come at different distances from the last checkpoint.
        produce $((journal * round / rounds)) "${large[@]}"
        kill_broker
        again
        echo "$took" >>"$data/killed"
    done
    await has_caught_up
    stop_broker
    dense=$(space -name 'dense-*')
    printf 'ready after kill -9 with %.1f GiB settled: %s s\n' "$(calc "$dense / 2^30")" "$(spread killed 1 3)"
    # So little memory doesn't show in the size of a process. A block takes 40 bytes, and its list keeps room for an eighth more at most.
    count=$(blocks)
    printf '  memory, computed from their %s blocks: %.0f MiB for each TB\n' "$count" "$(calc "$count * 45 / 2^20 * 1e12 / $dense")"
    # The same directory without its dense files shows what they add. The probe of the disk would drown that.
    options+=(--journal-sync dsync)
    restarts whole
    find "$data/broker" -name 'dense-*' -delete
    restarts bare
    echo "  after a clean stop: $(spread whole 1 3) s, and $(spread bare 1 3) s without the dense files"
    more=$(calc "($(median whole 1) - $(median bare 1)) * (50 * 2^30 / $dense - 1)")
    # With less, that difference is noise.
    ((kept_mib < 4096)) || printf '  after kill -9 with 50 GiB, extrapolated from that: %.2f s\n' "$(calc "$(median killed 1) + $more")"
}

for part in $parts; do
    printf '\n## %s, after %s s\n' "$part" "$SECONDS"
    "part_$part"
done
