# For .ci/run and tests/release to source at the root of the clone. It installs the programs without which tests would be
# skipped, makes a skip a failure, and moves into a copy of the sources.
# shellcheck shell=bash

source tests/steps/tools.sh

export HUTONG_NO_SKIPS=1
PATH=$PATH:/usr/sbin
# The steps look for programs in target/.
unset CARGO_TARGET_DIR HUTONG_BIN HUTONG_LOAD_BIN

# The first five are for small disks that fill up, and networks that can be cut.
need btrfs-progs e2fsprogs xfsprogs iproute2 mount make rsync strace valgrind
command -v javac >/dev/null || need default-jdk-headless
command -v mvn >/dev/null || need maven
# Debian's Go is too old for the client.
command -v go >/dev/null || from_conda_forge "go-nocgo=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' tests/interop/go/go.mod)"
cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
cargo clippy --version >/dev/null 2>&1 || rustup component add clippy

# Cargo goes by the paths and times of files. In one fixed copy, only a file whose content has changed gets a new time.
# So a fresh clone compiles no more than the change, and an edit in the clone doesn't disturb a run.
export ROOT=$cache/sources
mkdir -p "$ROOT"
exec 9>"$cache/lock"
flock --nonblock 9 || { echo "Waiting for the other run that uses $cache." && flock 9; }
rsync --recursive --links --perms --checksum --delete --exclude-from .gitignore ./ "$ROOT"
# Cargo removes nothing that older versions of libraries have left.
if [[ -d $ROOT/target ]] && (($(du -sm "$ROOT/target" | cut -f 1) > 40000)); then rm -rf "$ROOT/target"; fi
if [[ ! -e $ROOT/target && -d target/debug ]]; then
    mkdir "$ROOT/target"
    rsync --archive --exclude '/debug/incremental' --exclude '*hutong*' target/debug "$ROOT/target"
fi
cd "$ROOT" || exit

# run_steps MAKEFILE RESULTS JOBS [PATTERN]...: runs the steps whose names match, and ends with a table of them. It
# fails unless all of them have passed.
run_steps() {
    local make=(make --silent --file "$ROOT/$1" --directory "$2") results=$2 jobs=$3 all found steps=() step left=0
    shift 3
    mkdir -p "$results"
    all=$("${make[@]}" list)
    [[ ${1:-} != --list ]] || { echo "$all" && exit; }
    for step in "${@:-*}"; do
        found=$(compgen -W "$all" -X "!$step") || { echo "No step is named '$step': --list has their names." >&2 && exit 2; }
        mapfile -t -O "${#steps[@]}" steps <<<"$found"
    done
    "${make[@]}" --keep-going --jobs "${HUTONG_JOBS:-$jobs}" "${steps[@]}" 9>&- || true
    printf '\nAfter %d:%02d, with the logs in %s:\n' $((SECONDS / 60)) $((SECONDS % 60)) "$results"
    for step in "${steps[@]}"; do
        cat "$results/$step" 2>/dev/null || { printf '%-34s NOT PASSED\n' "$step" && left=$((left + 1)); }
    done
    echo "steps: $((${#steps[@]} - left)) passed, $left failed"
    ((left == 0))
}
