# Sourced: a disk of its own for each node, in memory, with limits. Takes root, ext4 and cgroups, and a folder $data.

cgroup=''

# make_cgroup: the cgroup that limit_disk and on_disk use.
make_cgroup() {
    cgroup=/sys/fs/cgroup/hutong-bench-$$
    if [[ -d /sys/fs/cgroup/blkio ]]; then
        cgroup=/sys/fs/cgroup/blkio/hutong-bench-$$
    else
        echo +io >/sys/fs/cgroup/cgroup.subtree_control
    fi
    mkdir "$cgroup"
}

# make_disks GIB NODE...: each gets a file system of its own, mounted at $data/NODE, on a loop device over a file in memory.
make_disks() {
    local gib=$1 node
    shift
    make_cgroup
    mkdir "$data/memory"
    mount -t tmpfs -o size=100% memory "$data/memory"
    for node in "$@"; do
        mkdir "$data/$node"
        # Memory that was used before is faster, here, too.
        head --bytes="${gib}G" /dev/zero >"$data/memory/$node"
        mkfs.ext4 -q -E lazy_itable_init=0,lazy_journal_init=0 "$data/memory/$node"
        mount -o loop "$data/memory/$node" "$data/$node"
    done
}

# limit_disk NODE WHAT NUMBER: what runs on_disk does no more of it in a second there. WHAT is rbps, wbps (bytes) or wiops (writes);
# 0 lifts the limit.
limit_disk() {
    local number file
    number=$(findmnt --noheadings --output MAJ:MIN --target "$data/$1" | tr -d ' ')
    if [[ -e $cgroup/io.max ]]; then
        echo "$number $2=${3/#0/max}" >"$cgroup/io.max"
        return
    fi
    case $2 in
        rbps) file=read_bps ;;
        wbps) file=write_bps ;;
        wiops) file=write_iops ;;
    esac
    echo "$number $3" >"$cgroup/blkio.throttle.${file}_device"
}

remove_disks() {
    local at
    for at in "$data"/*/; do
        # What a killed process had under way may take a moment to end.
        while mountpoint --quiet "$at" && ! umount --quiet "$at"; do sleep 0.1; done
    done
    [[ -z $cgroup ]] || rmdir "$cgroup"
}

# on_disk COMMAND...: runs it under these limits, if there are any.
on_disk() {
    [[ -z $cgroup ]] || echo "$BASHPID" >"$cgroup/cgroup.procs"
    exec "$@"
}
