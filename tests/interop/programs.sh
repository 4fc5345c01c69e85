# Functions for other scripts to source, after clients.sh. They run the scenarios in programs/.
# shellcheck shell=bash

nodes=1

# run_scenario NAME SCENARIO [PUPPET]...: runs programs/SCENARIO.py with what was installed last.
run_scenario() {
    local home=$installed port
    prepare_python
    take_ports
    PYTHONPATH=$here/python:$here/logins run_client "$installed/venv/bin/python" "$here/programs/$2.py" \
        --hutong "$hutong" --nodes "$nodes" --port "$port" --home "$home" --dir "$scratch/$1" \
        --puppet "${@:3}"
}

# check_programs ARGUMENT...: checks those of the array $programs that the script's arguments name.
check_programs() {
    local only=()
    while (($#)); do
        if [[ $1 == --only && " ${programs[*]} " == *" ${2:-?} "* ]]; then
            only+=("$2")
        elif [[ $1 == --nodes && ${2:-} == [13] ]]; then
            nodes=$2
        else
            echo "usage: $0 [--nodes 1|3] [--only NAME]...; names: ${programs[*]}" >&2
            exit 2
        fi
        shift 2
    done
    ((${#only[@]})) && programs=("${only[@]}")

    make_scratch
    check_clients "${programs[@]}"
}
