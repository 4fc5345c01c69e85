#!/usr/bin/env bash
# The rate that a user with a quota gets, with few and many connections, on one shard and on two. A quota counts for the node as a whole, so
# all rows should show the same rate. The clients don't hold back by themselves: the broker has to stop them.
# Usage: benches/quotas.sh [SECONDS [MIB]]
#   SECONDS  of each measurement, default 4, after 2 s of warm-up; about 50 s in all
#   MIB      the quota in MiB a second, default 50
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
seconds=${1:-4}
mib=${2:-50}
if [[ ! "$seconds $mib" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]]; then
    echo "usage: benches/quotas.sh [SECONDS [MIB]], both whole numbers" >&2
    exit 2
fi
# shellcheck source=benches/secured.sh
source benches/secured.sh
warmup=2
head -c 18 /dev/urandom | base64 >"$data/password"
port=$(free_ports)
login=(--bootstrap "127.0.0.1:$port" --user bench --password-file "$data/password")

# row CLIENTS ARGUMENT...: the arguments are those of hutong-load.
row() {
    local rate
    rate=$("$bin/hutong-load" "${@:2}" "${login[@]}" --warmup "${warmup}s" --duration "${seconds}s" --json |
        number '(it["produced"] or it["consumed"])["megabytes_per_second"] * 1e6 / 2**20')
    printf '%6s  %-28s %8.1f %10.2f\n' "$shards" "$1" "$rate" "$(number "it / $mib" <<<"$rate")"
}

printf '%6s  %-28s %8s %10s\n' shards clients MiB/s "to $mib"
batches=(--batch-records 16 --record-bytes 1024)
for shards in 1 2; do
    serve --listeners "SASL_PLAINTEXT://127.0.0.1:$port" --shards "$shards" --no-pin \
        --bootstrap-user bench --bootstrap-password-file "$data/password"
    # Twice what the quota allows, so that it is never the end of the topic that stops the consumers.
    fill $((2 * (warmup + seconds) * mib << 20)) "${login[@]}" --topic many --partitions 4
    "$hutong" quota set --for-user bench --producer-byte-rate "${mib}MiB" --consumer-byte-rate "${mib}MiB" "${login[@]}" >/dev/null
    row '1 producer, 1 partition' produce --topic one "${batches[@]}" --in-flight 32
    row '64 producers, 4 partitions' produce --topic many "${batches[@]}" --connections 64 --in-flight 5
    row '4 consumers, 4 partitions' consume --topic many --connections 4
done
