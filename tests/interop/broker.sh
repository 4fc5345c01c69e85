#!/usr/bin/env bash
# The one way in which scripts get ports, and start and stop brokers. It never touches a process that
# it didn't start. Shell scripts source this file, and Python runs `broker.sh FUNCTION [ARGUMENT]...`.

# shellcheck source=packaging/need.sh
source "${BASH_SOURCE[0]%/*}/../../packaging/need.sh"

# $HUTONG_BIN names another broker to test, such as a debug build. It must take the same arguments.
hutong=$(realpath -ms "${HUTONG_BIN:-${BASH_SOURCE[0]%/*}/../../target/release/hutong}")
broker_shards=2
broker_pid=
# How many seconds any one thing may take. Only a test that fails waits that long.
patience=240
# The logs of the nodes that nobody has waited for yet, by process id.
starting=()

# skip WHAT WHY: says that a test is left out. Fails if HUTONG_NO_SKIPS forbids that.
skip() {
    if [[ -n ${HUTONG_NO_SKIPS:-} ]]; then
        echo "FAIL $1: $2, and HUTONG_NO_SKIPS forbids to skip it"
        return 1
    fi
    echo "SKIP $1: $2"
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

# Sets $port to the first of 64 free ports. A lock keeps other scripts off them until this shell and
# its children have ended, so also while a broker is down. Rust's tests have the ports below 21000.
# From 32768 on, the kernel takes ports for outgoing connections: there, a client that keeps trying to
# reach a dead broker sooner or later connects to itself.
take_ports() {
    # Not in $TMPDIR, because all users and clones have the same ports.
    local locks=/tmp/hutong-test-ports count=64 end lock i
    read -r end _ </proc/sys/net/ipv4/ip_local_port_range
    ((end > 23000 && end < 32768)) || end=32768
    mkdir -m 1777 "$locks" 2>/dev/null || true
    for _ in {1..200}; do
        port=$((21000 + count * (RANDOM % ((end - 21000) / count))))
        (umask 022 && mkdir -p "$locks/$port")
        exec {lock}<"$locks/$port"
        if flock --nonblock "$lock"; then
            for ((i = 0; i < count; i++)); do
                if true 2>/dev/null <>"/dev/tcp/127.0.0.1/$((port + i))"; then break; fi
            done
            ((i < count)) || return 0
        fi
        exec {lock}<&-
    done
    echo "found no free ports" >&2
    return 1
}

# serve DATA_DIR [OPTION]...: replaces this shell with a node.
serve() {
    if [[ ! -x $hutong ]]; then
        echo "there is no $hutong: run cargo build --release first" >&2
        exit 1
    fi
    echo "process $BASHPID starts" >&2
    exec "$hutong" serve --data-dir "$@" --no-pin --no-page </dev/null
}

# Unlike kill -0, this fails for a process that has ended and that its parent hasn't waited for.
is_running() {
    local stat
    read -r stat 2>/dev/null <"/proc/$1/stat" && [[ $stat != *") Z "* ]]
}

# wait_for_node PID LOG: waits until a node that `serve` has started is ready.
wait_for_node() {
    local said='' end=$((SECONDS + patience))
    while is_running "$1" && ((SECONDS < end)); do
        read -rd '' said 2>/dev/null <"$2" || true
        # A restarted node appends to the same log, so only a new line counts.
        [[ $said != *"process $1 starts"*"hutong ready:"* ]] || return 0
        sleep 0.1
    done
    echo "the broker did not get ready; its last words:" >&2
    tail -n 20 "$2" >&2
    return 1
}

# start_node DATA_DIR LOG [OPTION]...: starts a node as the job $!. It doesn't wait, because the nodes
# of a cluster need each other to get ready.
start_node() {
    serve "$1" "${@:3}" >>"$2" 2>&1 &
    starting[$!]=$2
}

wait_for_nodes() {
    local pid
    for pid in "${!starting[@]}"; do wait_for_node "$pid" "${starting[pid]}" || return; done
    starting=()
}

# start_member DATA_DIR LOG N [OPTION]...: start_node for node N of three, which listens on $port + N.
start_member() {
    start_node "$1" "$2" --node-id "$3" --cluster-id test --shards 1 --segment-bytes 32MiB "${@:4}" \
        --peers "1@127.0.0.1:$((port + 1)),2@127.0.0.1:$((port + 2)),3@127.0.0.1:$((port + 3))"
}

member_addresses() {
    echo "127.0.0.1:$((port + 1)),127.0.0.1:$((port + 2)),127.0.0.1:$((port + 3))"
}

# start_broker DATA_DIR PORT LOG [OPTION]...: starts a lone node and waits until it is ready. With an
# empty PORT, the options say where it listens.
start_broker() {
    start_node "$1" "$3" ${2:+--listen "127.0.0.1:$2"} --shards "$broker_shards" --default-partitions 4 "${@:4}"
    broker_pid=$!
    wait_for_nodes
}

broker_is_alive() {
    [[ -n $broker_pid ]] && is_running "$broker_pid"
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
    for ((i = 0; i < 10 * patience; i++)); do
        if ! broker_is_alive; then
            wait "$broker_pid" 2>/dev/null || true
            broker_pid=
            return 0
        fi
        sleep 0.1
    done
    echo "the broker did not stop within $patience s of SIGTERM" >&2
    kill_broker
    return 1
}

[[ ${BASH_SOURCE[0]} != "$0" ]] || "$@"
