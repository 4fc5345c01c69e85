#!/usr/bin/env bash
# What a node loses where io_uring is refused: benches/beside.sh with one build, on io_uring ("other") and on epoll ("this").
# Usage: benches/epoll.sh [PAIRS]     (default 5 pairs, a minute each)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=benches/built.sh
source benches/built.sh
on_ring=$(mktemp)
trap 'rm -f "$on_ring"' EXIT
printf '#!/usr/bin/env bash\nHUTONG_IO=io-uring exec %q "$@"\n' "$(realpath "$HUTONG_BIN")" >"$on_ring"
chmod +x "$on_ring"
echo 'other: io_uring, this: epoll'
HUTONG_IO=epoll benches/beside.sh "$on_ring" "$@"
