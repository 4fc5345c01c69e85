# For .ci/run and tests/full to source at the root of the clone. It makes a skipped test a failure,
# and installs the programs without which tests would be skipped.
# shellcheck shell=bash

# shellcheck source=../packaging/need.sh
source packaging/need.sh

export HUTONG_NO_SKIPS=1
PATH=$PATH:/usr/sbin

# Small disks that fill up, and networks that can be cut.
need e2fsprogs iproute2 mount
command -v javac >/dev/null || need default-jdk-headless
command -v mvn >/dev/null || need maven

# Debian's Go is too old for the client.
if ! command -v go >/dev/null; then
    go_version=$(sed -n 's/^go \([0-9]*\.[0-9]*\).*/\1/p' tests/interop/go/go.mod)
    go_home=${HUTONG_CI_CACHE:-$HOME/.cache/hutong-ci}/go-$go_version
    if [[ ! -x $go_home/bin/go ]]; then
        if ! command -v micromamba >/dev/null; then
            echo "Go is missing: install Go $go_version, or micromamba to fetch it." >&2
            exit 1
        fi
        micromamba create --quiet --yes --prefix "$go_home" --override-channels --channel conda-forge "go-nocgo=$go_version"
    fi
    PATH=$PATH:$go_home/bin
fi
