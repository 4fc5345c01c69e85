# Functions for other scripts to source. They start and stop a broker, and never touch a process
# that they didn't start.
# shellcheck shell=bash

# $HUTONG_BIN names another broker to test, such as a debug build. It must take the same arguments.
hutong=${HUTONG_BIN:-$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/target/release/hutong}
broker_shards=2
broker_pid=

# skip WHAT WHY: says that a test is left out. Fails if HUTONG_NO_SKIPS forbids that.
skip() {
    if [[ -n ${HUTONG_NO_SKIPS:-} ]]; then
        echo "FAIL $1: $2, and HUTONG_NO_SKIPS forbids to skip it"
        return 1
    fi
    echo "SKIP $1: $2"
}

# newest_installed NAME: prints the directory into which tests/interop/run last installed NAME.
newest_installed() {
    local cache=${HUTONG_INTEROP_CACHE:-$HOME/.cache/hutong-interop} found
    found=$(find "$cache" -maxdepth 2 -path "*/$1-*/complete" -printf '%T@ %h\n' 2>/dev/null | sort -n | tail -n 1)
    [[ -n $found ]] || {
        echo "$1 is not installed: run tests/interop/run first" >&2
        return 1
    }
    echo "${found#* }"
}

# Makes the directory $scratch. When the script ends, it stops the broker, kills its other jobs and
# removes the directory.
make_scratch() {
    scratch=$(mktemp -d)
    trap end_jobs_and_scratch EXIT
    trap 'exit 130' INT TERM
}

end_jobs_and_scratch() {
    local pid
    stop_broker || true
    for pid in $(jobs -pr); do kill_job "$pid" 2>/dev/null || true; done
    rm -rf "$scratch"
}

# kill_job PID: kills a child of this shell as kill -9 does, and waits for its end, so that its ports
# are free again.
kill_job() {
    kill -KILL "$1" || return
    # Hides the shell's message that the job was killed.
    { wait "$1" || true; } 2>/dev/null
}

port_is_free() {
    ! (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null
}

# Prints the first of several consecutive free ports, because shard s listens on port + s. They lie
# outside the range from which the kernel takes local ports for outgoing connections. Otherwise a
# client that keeps trying to reach a dead broker sooner or later connects to itself.
free_ports() {
    local lowest highest attempt port i
    read -r lowest _ </proc/sys/net/ipv4/ip_local_port_range
    highest=$((lowest > 12000 ? lowest : 32768))
    for attempt in {1..200}; do
        port=$((10000 + (RANDOM * 32768 + RANDOM) % (highest - 10000 - broker_shards)))
        for ((i = 0; i < broker_shards; i++)); do
            port_is_free $((port + i)) || continue 2
        done
        echo "$port"
        return
    done
    echo "no free ports found in $attempt attempts" >&2
    return 1
}

# start_broker DATA_DIR PORT LOG [OPTION]...: starts the broker and waits until it is ready. With an
# empty PORT, the options say where it listens.
start_broker() {
    local data_dir=$1 port=$2 log=$3 said i
    shift 3
    if [[ ! -x $hutong ]]; then
        echo "there is no $hutong: run cargo build --release first" >&2
        return 1
    fi
    said=$(ready_count "$log")
    "$hutong" serve --data-dir "$data_dir" ${port:+--listen "127.0.0.1:$port"} --shards "$broker_shards" --no-pin \
        --no-page --default-partitions 4 "$@" </dev/null >>"$log" 2>&1 &
    broker_pid=$!
    for ((i = 0; i < 600; i++)); do
        # A restarted broker appends to the same log, so only a new line counts.
        (($(ready_count "$log") > said)) && return
        broker_is_alive || break
        sleep 0.1
    done
    echo "the broker did not get ready; its last words:" >&2
    tail -n 20 "$log" >&2
    return 1
}

ready_count() {
    if [[ -e $1 ]]; then grep -c '^hutong ready:' "$1" || true; else echo 0; fi
}

broker_is_alive() {
    [[ -n $broker_pid ]] && kill -0 "$broker_pid" 2>/dev/null
}

kill_broker() {
    kill_job "$broker_pid"
    broker_pid=
}

# Stops the broker with SIGTERM. Fails if it had already died, or if it doesn't stop and must be
# killed.
stop_broker() {
    local i
    [[ -n $broker_pid ]] || return 0
    if ! broker_is_alive; then
        broker_pid=
        echo "the broker had died" >&2
        return 1
    fi
    kill -TERM "$broker_pid"
    for ((i = 0; i < 100; i++)); do
        if ! broker_is_alive; then
            wait "$broker_pid" 2>/dev/null || true
            broker_pid=
            return 0
        fi
        sleep 0.1
    done
    echo "the broker did not stop within 10 s of SIGTERM" >&2
    kill_broker
    return 1
}
