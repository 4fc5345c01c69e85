# Starts real stores on loopback. Source it at the root of the clone, after tests/interop/broker.sh, and call
# make_scratch first: that also ends the store with the script.
# shellcheck shell=bash disable=SC2034,SC2154

# shellcheck source=tests/steps/tools.sh
source tests/steps/tools.sh

# start_store garage|seaweedfs|azurite: installs and starts a store with an empty bucket, exports its keys, and sets
# $bucket, $endpoint and $store_pid. It takes ports of its own, and leaves $port as it is. Garage listens on
# $store_host, if that is set.
start_store() {
    local port home
    # The test of the chart calls this where no package can be installed.
    command -v curl >/dev/null || need curl
    take_ports
    home=$scratch/store-$port bucket=s3://hutong/test endpoint=http://${store_host:-127.0.0.1}:$port
    mkdir "$home"
    case $1 in
    garage | seaweedfs)
        # Garage only takes keys of this shape.
        printf -v AWS_ACCESS_KEY_ID 'GK%024d' 1
        printf -v AWS_SECRET_ACCESS_KEY '5ec2e7%058d' 2
        export AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_REGION=us-east-1
        unset AWS_SESSION_TOKEN
        "start_$1" && await_store ask_s3 PUT hutong &&
            # SeaweedFS makes buckets before it can store anything.
            await_store ask_s3 PUT hutong/ready --data-binary yes && ask_s3 DELETE hutong/ready
        ;;
    azurite) start_azurite ;;
    *) echo "there is no store $1: choose garage, seaweedfs or azurite" >&2 && return 1 ;;
    esac
}

# run_store [NAME=VALUE]... COMMAND...: the store sees neither the user's settings nor a proxy.
run_store() {
    env --ignore-environment --chdir "$home" PATH="$PATH" HOME="$home" "$@" </dev/null &>>"$home/log" &
    store_pid=$!
}

# await_store COMMAND...: repeats it until it succeeds.
await_store() {
    local end=$((SECONDS + patience))
    until "$@" &>>"$home/log"; do
        if ! is_running "$store_pid" || ((SECONDS >= end)); then
            echo "the store did not get ready; its last words:" >&2
            tail -n 20 "$home/log" >&2
            return 1
        fi
        sleep 0.2
    done
}

# ask_s3 METHOD PATH [OPTION OF CURL]...
ask_s3() {
    curl --silent --show-error --fail-with-body --noproxy '*' --max-time "$patience" --aws-sigv4 aws:amz:us-east-1:s3 \
        --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
        --request "$1" "$endpoint/$2" "${@:3}"
}

start_garage() {
    local garage=(garage --config "$home/garage.toml")
    from_conda_forge garage=2.2.0
    cat >"$home/garage.toml" <<END
metadata_dir = "$home/metadata"
data_dir = "$home/data"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:$((port + 1))"
rpc_public_addr = "127.0.0.1:$((port + 1))"
rpc_secret = "$AWS_SECRET_ACCESS_KEY"
[s3_api]
s3_region = "us-east-1"
api_bind_addr = "${endpoint#http://}"
END
    run_store "${garage[@]}" server
    await_store "${garage[@]}" status &&
        await_store "${garage[@]}" layout assign -z here -c 100G "$("${garage[@]}" node id -q | cut -c1-16)" &&
        await_store "${garage[@]}" layout apply --version 1 &&
        await_store "${garage[@]}" key import --yes "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" &&
        await_store "${garage[@]}" key allow --create-bucket "$AWS_ACCESS_KEY_ID"
}

start_seaweedfs() {
    local part ports=()
    from_conda_forge seaweedfs=4.18
    # By itself it would put gRPC 10,000 ports higher, where others may listen.
    for part in {s3,master,volume,filer}.port{,.grpc}; do ports+=("-$part=$((port + ${#ports[@]}))"); done
    run_store AWS_ACCESS_KEY_ID="$AWS_ACCESS_KEY_ID" AWS_SECRET_ACCESS_KEY="$AWS_SECRET_ACCESS_KEY" TMPDIR="$home" \
        weed server -dir="$home" -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
        -master.volumeSizeLimitMB=256 -volume.max=64 -s3 -s3.port.iceberg=0 "${ports[@]}"
}

start_azurite() {
    # The newest release needs Node 22.
    local version=3.35.0 key=only-for-tests
    local installed=$cache/azurite-$version
    need openssl
    if [[ ! -e $installed/complete ]]; then
        npm install --prefix "$installed" --ignore-scripts --no-audit --no-fund --loglevel=error "azurite@$version" || return
        touch "$installed/complete"
    fi
    AZURE_STORAGE_KEY=$(printf %s "$key" | base64)
    export AZURE_STORAGE_ACCOUNT=tests AZURE_STORAGE_KEY
    bucket=az://hutong/test endpoint+=/tests
    run_store AZURITE_ACCOUNTS="tests:$AZURE_STORAGE_KEY" "$installed/node_modules/.bin/azurite-blob" \
        --disableTelemetry --blobHost 127.0.0.1 --blobPort "$port" --location "$home"
    await_store make_container "$key"
}

# make_container KEY. The signed text has an empty line for each of eleven headers that aren't sent.
make_container() {
    local date signature version=x-ms-version:2023-11-03
    date=x-ms-date:$(LC_ALL=C date -u '+%a, %d %b %Y %T GMT')
    signature=$(printf 'PUT\n\n\n\n\n\n\n\n\n\n\n\n%s\n%s\n/tests/tests/hutong\nrestype:container' "$date" "$version" |
        openssl dgst -sha256 -hmac "$1" -binary | base64)
    curl --silent --show-error --fail --noproxy '*' --max-time "$patience" --header "$date" --header "$version" \
        --header "Authorization: SharedKey tests:$signature" --request PUT "$endpoint/hutong?restype=container"
}
