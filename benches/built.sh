# Sourced in the project's folder: builds what is measured, unless $HUTONG_BIN names a broker with the tools beside it. Gives $bin, where
# all of them are, and what tests/interop/broker.sh gives.
# shellcheck shell=bash
[[ -n ${HUTONG_BIN:-} ]] || cargo build --profile dist --quiet -p hutong -p hutong-load -p hutong-hist
bin=$(dirname "${HUTONG_BIN:-${CARGO_TARGET_DIR:-target}/dist/hutong}")
export HUTONG_BIN=$bin/hutong
# shellcheck source=tests/interop/broker.sh
source tests/interop/broker.sh
