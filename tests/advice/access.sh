# shellcheck shell=bash
# The advice about certificates, the page, and a bucket with files of another user.

part_certificates() {
    local tls=(--shards 1 --segment-bytes 32MiB --listeners "SSL://$(at 1)")
    local files=(--ssl-certificate clients/node.crt --ssl-key clients/node.key)
    lone 1
    write t 1 10
    stop 1
    refuses "'hutong cert' makes" serve --data-dir n1 --node-id 1 "${tls[@]}"
    mv said missing
    refuses 'has no CA' cert create-node clients --host 127.0.0.1
    follow said 'cert create-ca'
    follow missing cert create-node clients --host 127.0.0.1

    files+=(--ssl-ca clients/ca.crt --ssl-client-auth requested)
    refuses "'hutong cert' makes" serve --data-dir n1 --node-id 1 "${tls[@]}" "${files[@]}" --peer-ca clients/ca.crt
    refuses 'a CA of their own' serve --data-dir n1 --node-id 1 "${tls[@]}" "${files[@]}" --peer-ca clients/ca.crt \
        --peer-certificate clients/node.crt --peer-key clients/node.key
    follow said 'cert create-ca' nodes
    hutong cert create-node nodes --host 127.0.0.1
    start_node n1 n1.log --node-id 1 "${tls[@]}" "${files[@]}" --peer-ca nodes/ca.crt \
        --peer-certificate nodes/node.crt --peer-key nodes/node.key
    wait_for_nodes
    write t 11 20 --ssl-ca clients/ca.crt
    has t 1 20 --ssl-ca clients/ca.crt
}

# with_page [OPTION]...: starts node 1 with its page on port 2.
with_page() {
    "$hutong" serve --data-dir n1 --no-pin --shards 1 --segment-bytes 32MiB --listen "$(at 1)" --page "$(at 2)" \
        "$@" &>>n1.log &
    nodes[1]=$!
    await hutong topic list
}
send_from_page() {
    curl --silent --fail-with-body --noproxy '*' --header 'Hutong-Session: none' \
        --data "topic=t&partition=0&value=$1" "http://$(at 2)/api/change/send-record" >said
}

part_page_changes() {
    command -v curl >/dev/null || need curl
    with_page
    write t 1 10
    if send_from_page 11; then fail "the page makes a change without the option"; fi
    stop 1
    with_page "$(grep -oP "'hutong serve \K[^']*" said)"
    send_from_page 11
    has t 1 11
}

# The program is named by a descriptor, since that user may not reach its directory.
as_nobody=(setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/9)
start_as_nobody() {
    "${as_nobody[@]}" serve --data-dir "$1" --no-pin --no-page --shards 1 --groups 1 --segment-bytes 32MiB \
        --journal-bytes 32MiB --listen "$(at 1)" --bucket "file://$PWD/bucket" &>>n1.log &
    nodes[1]=$!
    await hutong topic list
}

part_files_of_another_user() {
    local store=file://$PWD/bucket cure='let this user read and write' claims packs
    ((EUID == 0)) || { skip "files of another user" "it needs root" >&2; return; }
    exec 9<"$hutong"
    mkdir -m 700 bucket bucket/private
    chown 65534 . bucket
    start_as_nobody n1
    hutong cluster config set hutong.bucket.pack.ms=1s hutong.backup.{enable=false,interval.ms=1s}
    hutong topic create t --config remote.storage.enable=true --config local.retention.ms=1s
    overfill
    await is_packed
    # A command under sudo leaves no file that the node can't read.
    hutong cluster backup "$store"
    claims=(bucket/claims/*-backup-*) packs=(bucket/*/0/*)
    hutong cluster backup "$store"
    [[ $(find bucket -user 0) == bucket/private ]]

    chown 0 "${claims[0]}" "${packs[0]}"
    await says "${claims[0]#bucket/}.*$cure" cluster status
    "${as_nobody[@]}" cluster restore "$store" restored 2>said
    grep -q "${claims[0]#bucket/}.*$cure" said
    stop 1
    start_as_nobody restored
    hutong consume t --until-end >records &
    await grep "${packs[0]#bucket/}.*$cure" n1.log
    chown 65534 "${claims[0]}" "${packs[0]}"
    wait $!
    cmp records sent
    await is_well
}
