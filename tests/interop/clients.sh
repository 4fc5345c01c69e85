# Functions for other scripts to source, after broker.sh. They install the clients, and take one
# after the other through a test.
# shellcheck shell=bash

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${HUTONG_INTEROP_CACHE:-$HOME/.cache/hutong-interop}
client_seconds_max=900
# Keeps Python from writing compiled modules into the source tree.
export PYTHONDONTWRITEBYTECODE=1

# --- What each client needs. `needs NAME` prints the tools that must be there. prepare_* installs
# --- the client into the cache. It does so again only if the files that pin versions have changed,
# --- or the Java, Go or JavaScript program.

needs() {
    case $1 in
    kcat) command -v kcat >/dev/null || echo apt-get ;;
    confluent-kafka | kafka-python | aiokafka | failover-confluent-kafka) echo python3 ;;
    java) echo java javac mvn ;;
    failover-java | java-3 | kafka-transactions | kafka-share-groups | spring | flink | connect | streams | mirror-maker) echo python3 java javac mvn ;;
    kafka-[34].* | mirror-costs) echo python3 java javac mvn ;;
    kafka-acls | kafka-configs | kafka-console | [1-9]x[1-9]) echo java mvn ;;
    debezium) echo python3 java mvn micromamba unshare ;;
    confluent-kafka-1.8) echo python3 micromamba ;;
    franz-go) echo go ;;
    confluent-kafka-go) echo go cc ;;
    platformatic | kafkajs) echo node npm ;;
    esac
}

# installed NAME FILE...: sets $installed to the cache directory for the content of these files.
# Succeeds if the installation there is complete. Otherwise the caller installs, and has the lock until
# finish_installing. There is one lock for all, because two Mavens can't share their downloads.
installed() {
    local name=$1
    shift
    installed=$cache/$name-$(cat "$@" | sha256sum | cut -c 1-16)
    [[ -e $installed/complete ]] && return
    mkdir -p "$cache"
    exec {install_lock}>"$cache/lock"
    flock "$install_lock"
    [[ -e $installed/complete ]] && finish_installing && return
    # Remove what an interrupted installation has left.
    rm -rf "$installed"
    mkdir -p "$installed"
    return 1
}

finish_installing() {
    touch "$installed/complete"
    flock --unlock "$install_lock"
    exec {install_lock}>&-
}

prepare_python() {
    installed python "$here/python/requirements.txt" && return
    python3 -m venv "$installed/venv"
    "$installed/venv/bin/pip" install --quiet --requirement "$here/python/requirements.txt"
    finish_installing
}

# The old confluent-kafka has no wheel for a newer Python.
prepare_old_python() {
    installed old-python "$here/python/requirements-old.txt" && return
    micromamba create --quiet --yes --prefix "$installed/env" --override-channels --channel conda-forge python=3.9 pip
    "$installed/env/bin/pip" install --quiet --requirement "$here/python/requirements-old.txt"
    finish_installing
}

# fetch_jars POM: puts the dependencies that this file names into $installed/libs.
fetch_jars() {
    # Maven writes beside its pom.xml, so give it a copy outside the source tree.
    cp "$1" "$installed/pom.xml"
    mvn --quiet --batch-mode -Dstyle.color=never -f "$installed/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$installed/libs"
}

prepare_java() {
    installed java "$here/java/pom.xml" "$here/java/"*.java && return
    fetch_jars "$here/java/pom.xml"
    javac -cp "$installed/libs/*" -d "$installed/classes" "$here/java/"*.java
    finish_installing
}

prepare_java_3() {
    installed old-java "$here/java/pom-3.xml" "$here/java/Puppet.java" && return
    fetch_jars "$here/java/pom-3.xml"
    javac -cp "$installed/libs/*" -d "$installed/classes" "$here/java/Puppet.java"
    finish_installing
}

prepare_go() {
    installed go "$here/go/go.mod" "$here/go/go.sum" "$here/go/"*.go && return
    # With `local`, a Go that is too old for go.mod fails instead of downloading a newer one.
    GOTOOLCHAIN=local GOFLAGS=-mod=readonly go -C "$here/go" build -o "$installed/franz-go" .
    finish_installing
}

prepare_python_serializers() {
    installed python-serializers "$here/serializers/python/requirements.txt" && return
    python3 -m venv "$installed/venv"
    "$installed/venv/bin/pip" install --quiet --requirement "$here/serializers/python/requirements.txt"
    finish_installing
}

prepare_go_serializers() {
    installed go-serializers "$here/serializers/go/"* && return
    GOTOOLCHAIN=local GOFLAGS=-mod=readonly go -C "$here/serializers/go" build -o "$installed/check" .
    finish_installing
}

prepare_java_serializers() {
    installed java-serializers "$here/serializers/java/"* && return
    fetch_jars "$here/serializers/java/pom.xml"
    javac -proc:none -cp "$installed/libs/*" -d "$installed/classes" "$here/serializers/java/"*.java
    finish_installing
}

# This also installs Node.js, because Debian's is too old for one of the two clients.
prepare_node() {
    local files=("$here/node/"*.json "$here/node/"*.js)
    installed node "${files[@]}" && return
    # Node.js looks for a program's modules beside the program, so it runs from a copy there.
    cp "${files[@]}" "$installed"
    npm ci --prefix "$installed" --no-audit --no-fund --loglevel=error
    finish_installing
}

prepare_kafka_tools() {
    installed kafka-tools "$here/tools/pom.xml" && return
    fetch_jars "$here/tools/pom.xml"
    finish_installing
}

prepare_connect() {
    installed connect "$here/programs/connect/pom.xml" && return
    fetch_jars "$here/programs/connect/pom.xml"
    finish_installing
}

# prepare_kafka NAME: installs the broker of programs/NAME, for programs/source.py.
prepare_kafka() {
    if ! installed "$1" "$here/programs/$1/pom.xml"; then
        fetch_jars "$here/programs/$1/pom.xml"
        finish_installing
    fi
    export KAFKA_LIBS=$installed/libs
}

prepare_mirror_maker() {
    prepare_connect
}

# prepare_program NAME: compiles the Java program in programs/NAME.
prepare_program() {
    installed "$1" "$here/programs/$1/"* && return
    fetch_jars "$here/programs/$1/pom.xml"
    javac -cp "$installed/libs/*" -d "$installed/classes" "$here/programs/$1/"*.java
    finish_installing
}

prepare_streams() {
    prepare_program streams
}

prepare_spring() {
    prepare_program spring
}

prepare_micronaut() {
    prepare_program micronaut
}

prepare_flink() {
    prepare_program flink
}

prepare_debezium() {
    installed debezium "$here/programs/debezium/pom.xml" && return
    fetch_jars "$here/programs/debezium/pom.xml"
    micromamba create --quiet --yes --prefix "$installed/postgres" --override-channels --channel conda-forge postgresql=17
    finish_installing
}

# prepare_pipe NAME: installs a client, and sets the array $pipe to the command of its pipe.
# shellcheck disable=SC2034
prepare_pipe() {
    case $1 in
    kcat)
        "$here/kcat/install"
        pipe=(python3 "$here/logins/pipe_kcat.py")
        ;;
    confluent-kafka | kafka-python | aiokafka)
        prepare_python
        pipe=("$installed/venv/bin/python" "$here/logins/pipe_${1//-/_}.py")
        ;;
    java)
        prepare_java
        pipe=(java "@$here/java/options" "-Djava.security.properties=$here/logins/key-updates.security"
            -cp "$installed/libs/*:$installed/classes" Pipe)
        ;;
    franz-go)
        prepare_go
        pipe=("$installed/franz-go")
        ;;
    platformatic | kafkajs)
        prepare_node
        pipe=("$installed/node_modules/.bin/node" "$installed/pipe-$1.js")
        ;;
    esac
}

run_client() {
    timeout "$client_seconds_max" "$@" </dev/null
}

# check_clients NAME...: calls the script's own check_client with each name, stops the broker, and
# prints a summary. $log is the broker's log, if the script has started a broker.
check_clients() {
    local passed=0 failed=0 skipped=0 client why tool started status summary
    for client in "$@"; do
        why=
        for tool in $(needs "$client"); do
            command -v "$tool" >/dev/null || why="${why:-not installed here:} $tool"
        done
        [[ $client != failover-* || -n $broker_pid ]] || why="it kills nodes, so it takes none but its own"
        if [[ -n $why ]]; then
            if skip "$client" "$why"; then skipped=$((skipped + 1)); else failed=$((failed + 1)); fi
            continue
        fi
        started=$SECONDS
        # This is a subshell and not the condition of an `if`, where bash ignores `set -e` and would
        # continue after a failed preparation.
        set +e
        (
            set -e
            check_client "$client"
        )
        status=$?
        set -e
        if ((status == 0)); then
            passed=$((passed + 1))
        else
            failed=$((failed + 1))
            echo "FAIL $client: exit status $status$( ((status == 124)) && echo ", out of time")"
        fi
        echo "     $client took $((SECONDS - started)) s"
        if [[ -n $broker_pid ]] && ! broker_is_alive; then
            echo "FAIL the broker died during $client"
            failed=$((failed + 1))
            broker_pid=
            break
        fi
    done

    if [[ -n $broker_pid ]]; then
        stop_broker || failed=$((failed + 1))
    fi
    if ((failed)) && [[ -n ${log:-} ]]; then
        echo "--- the broker's last words:"
        tail -n 30 "${log%/*}"/*.log
    fi

    summary="$passed passed, $failed failed"
    ((skipped)) && summary+=", $skipped skipped"
    echo "$summary"
    ((failed == 0 && passed > 0))
}
