# Functions that install tools, for scripts to source at the root of the clone.
# shellcheck shell=bash

source packaging/need.sh

cache=$(realpath -m "${HUTONG_CI_CACHE:-$HOME/.cache/hutong-ci}")
export HUTONG_CI_CACHE=$cache

# from_conda_forge PACKAGE=VERSION: installs it into the cache, and puts its programs first on the PATH.
from_conda_forge() {
    local home=$cache/${1/=/-}
    if [[ ! -e $home/complete ]]; then
        command -v micromamba >/dev/null || { echo "$1 is missing: install micromamba to fetch it." >&2 && exit 1; }
        rm -rf "$home"
        micromamba create --quiet --yes --prefix "$home" --override-channels --channel conda-forge "$1"
        touch "$home/complete"
    fi
    PATH=$home/bin:$PATH
}

# cargo_tool NAME VERSION: installs a missing command of Cargo. Compiling one takes minutes, so that comes last.
cargo_tool() {
    command -v "$1" >/dev/null && return
    if command -v micromamba >/dev/null; then from_conda_forge "$1=$2"; else cargo install --locked "$1@$2"; fi
}
