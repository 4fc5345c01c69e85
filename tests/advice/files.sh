# shellcheck shell=bash
# The advice for a single node that has lost files or objects.

part_lost_folder() {
    local lost
    lone 1 --groups 2
    hutong topic create t --partitions 2
    write t 1 10 --partition 0
    write t 1 10 --partition 1
    stop 1
    mv n1/group-1 away
    launch 1
    is_turned_away 1 "Put the Raft group's folder back.*'hutong cluster recover'"
    # The command of the message gives nothing up by itself.
    refuses --give-up-lost-records cluster recover n1
    mv -T away n1/group-1
    lone 1
    has t 1 10 --partition 0
    has t 1 10 --partition 1

    stop 1
    rm -r n1/group-1
    follow n1.log 'cluster recover' n1 --give-up-lost-records >said
    lost=$(grep -oP 'empty: t \(partition \K\d' said)
    lone 1
    has t 1 10 --partition $((1 - lost))
    write t 11 20 --partition "$lost"
    has t 11 20 --partition "$lost"
}

# Writes more than the journal keeps. The file `sent` has the records.
overfill() {
    seq -f %09999.0f 10000 >sent
    hutong produce t sent
}
exists() { compgen -G "$1"; }
is_trimmed() { ! exists 'n1/group-0/segment-*0.*'; }

# give_up_before OFFSET: trims the topic. All later records must be there.
give_up_before() {
    ((0 < $1 && $1 < 10000))
    hutong topic trim t --partition 0 --before "$1" --execute
    hutong consume t --until-end | cmp - <(tail -n +$(($1 + 1)) sent)
}

part_lost_dense_file() {
    local files last
    lone 1 --journal-bytes 32MiB
    overfill
    await is_trimmed
    hutong backup n1 copy
    stop 1
    files=(n1/group-0/dense-*)
    rm "${files[0]}"
    lone 1 --journal-bytes 32MiB
    await grep 'restore a backup, or delete the records up to there' n1.log
    stop 1
    cp "copy/${files[0]#n1/}" "${files[0]}"
    lone 1 --journal-bytes 32MiB
    hutong consume t --until-end | cmp - sent

    stop 1
    rm "${files[0]}" n1.log
    lone 1 --journal-bytes 32MiB
    await grep 'delete the records up to there' n1.log
    last=$(grep -m 1 -oP 'first offsets 0 to \K\d+' n1.log)
    give_up_before $((last + 1))
}

is_packed() { says 'in the bucket' topic list && is_trimmed && ! exists 'n1/group-0/dense-*'; }

part_lost_pack() {
    local packs last
    mkdir bucket
    # A larger cache would still have the records of the lost pack.
    lone 1 --journal-bytes 32MiB --journal-cache 16MiB --bucket "file://$PWD/bucket"
    hutong cluster config set hutong.bucket.pack.ms=1s hutong.backup.enable=false
    hutong topic create t --config remote.storage.enable=true --config local.retention.ms=1s
    overfill
    await is_packed
    hutong cluster backup "file://$PWD/bucket"
    packs=(bucket/*/0/*)
    rm "${packs[0]}"
    "$hutong" consume t --count 1 &>/dev/null &
    await grep "${packs[0]#bucket/} is missing" n1.log
    await grep 'move the consumers past them' n1.log
    last=$(grep -m 1 -oP 'lost objects: offsets 0 to \K\d+' n1.log)
    ((last < 9999))
    hutong consume t --from $((last + 1)) --until-end | cmp - <(tail -n +$((last + 2)) sent)

    stop 1
    rm -r n1
    local restore=(cluster restore "file://$PWD/bucket" n1 --node-id 1 --if-new)
    # A pod's second attempt must fail like its first.
    for _ in 1 2; do refuses "nothing was restored.*${packs[0]#bucket/}" "${restore[@]}"; done
    hutong "${restore[@]}" "$(grep -o -- '--without[a-z-]*' said)" 2>warning
    grep -q 'the bucket lacks 1 pack' warning
    lone 1 --journal-bytes 32MiB --bucket "file://$PWD/bucket"
    hutong consume t --from $((last + 1)) --until-end | cmp - <(tail -n +$((last + 2)) sent)
}

part_held_retention() {
    lone 1
    hutong cluster config set hutong.retention.hold=true
    hutong topic create old --config retention.ms=1
    write old 1 10
    write young 1 10
    await grep 'retention is held' n1.log
    has old 1 10
    refuses '10 records of topic old' cluster config unset hutong.retention.hold
    follow n1.log 'cluster config unset' --execute
    await has old 1 0
    has young 1 10
}
