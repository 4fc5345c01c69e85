# What tls.sh, quotas.sh and settling.sh share. Sourced in the project's folder. Gives what built.sh gives, and $data, a directory that goes at the end.
# shellcheck shell=bash
# shellcheck source=benches/built.sh
source benches/built.sh
# Numbers have a decimal point, and a login for another cluster must not count here.
export LC_ALL=C
unset HUTONG_COMMAND_CONFIG HUTONG_USER HUTONG_PASSWORD HUTONG_SSL_CA
data=$(mktemp -d)
stop_all() {
    local pid
    for pid in $(jobs -p); do
        # A paused process must go on to hear of it.
        { kill "$pid" && kill -CONT "$pid"; } 2>/dev/null || true
        { wait "$pid" || true; } 2>/dev/null
    done
}
trap 'stop_all; rm -rf "$data"' EXIT
trap 'exit 130' INT TERM

# serve OPTION...: ends the last broker, and starts one on an empty directory.
serve() {
    local i
    stop_all
    rm -rf "$data/broker"
    : >"$data/log"
    "$hutong" serve --no-page --data-dir "$data/broker" "$@" 2>"$data/log" &
    broker_pid=$!
    for ((i = 0; i < 600; i++)); do
        (($(ready_count "$data/log") == 0)) || return 0
        broker_is_alive || break
        sleep 0.1
    done
    cat "$data/log" >&2
    exit 1
}

# Python starts once for each slice of a measurement. A version manager's wrapper and the site packages would take most of that time.
interpreter=$(python3 -c 'import sys; print(sys.executable)')
# number FILTER: of the JSON on standard input.
number() {
    "$interpreter" -I -S -c "import json, sys; it = json.load(sys.stdin); print($1)"
}

# The median ratio of the third column of standard input to the first, and the range that holds the true median with a confidence of
# 90 %, by the sign test.
ratio() {
    python3 -c '
import math, statistics, sys
ratios = sorted(float(it[2]) / float(it[0]) if float(it[0]) else math.inf for it in map(str.split, sys.stdin))
n = len(ratios)
cut = max((k for k in range(n) if sum(math.comb(n, i) for i in range(k + 1)) * 20 <= 2**n), default=0)
print(f"{statistics.median(ratios):.2f} ({ratios[cut]:.2f} to {ratios[-1 - cut]:.2f}), {n} pairs")'
}

# fill BYTES OPTION...: writes at least so many bytes for consumers to read. The options are those of `hutong-load produce`.
fill() {
    local left=$1 written
    while ((left > 0)); do
        written=$("$bin/hutong-load" produce --batch-records 64 --record-bytes 1024 --connections 4 --in-flight 16 \
            --warmup 0s --duration 300ms --json "${@:2}" | number 'it["produced"]["bytes"]')
        left=$((left - written))
    done
}
