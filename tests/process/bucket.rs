//! Runs the manual's page on buckets and the commands around one, with a directory as the bucket.

mod slow_store;

use crate::broker::{Broker, Scratch, free_ports};
use crate::full_disk::SmallDisk;
use crate::program::{Ran, ask, block, shell};
use hutong_bucket::{Address, Bucket, Options};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_node::bucket::claims::{self, Claim};

/// Goes on behind the page, with a node that lacks the packed records on its disk.
const FAULTS: &str = r#"
    hutong consume events --from 1h --count 1 | cmp - <(head -n 1 sent)
    hutong consume events --queue workers --from beginning --count 5 | cmp - <(head -n 5 sent)
    hutong cluster backup plain 2>refusal || true
    grep -q 'file:///PATH' refusal
    hutong cluster config set hutong.backup.enable=false
    packs=(bucket/*/0/00000000-*)
    printf rot | dd of="${packs[0]}" bs=1 seek=100 conv=notrunc status=none
    hutong cluster verify "file://$PWD/bucket" --backup "${packs[0]:7:16}" 2>verdict || true
    grep -q "${packs[0]#bucket/} in .* is damaged" verdict
    kill -9 $!; wait $! || true
    hutong serve --dev --bucket "file://$PWD/bucket" 2>log &
    until hutong topic list; do sleep 1; done
    hutong consume events --count 1 >read &
    until grep -q "${packs[0]#bucket/} is damaged" log; do sleep 0.2; done
    [[ ! -s read ]]
"#;

#[test]
fn a_node_comes_back_from_its_bucket_and_names_a_damaged_pack() {
    let page = [1, 2, 3].map(|number| block("docs/operate/tiered-storage.md", number));
    // A backup only leaves out what a checkpoint knows to be packed.
    let freed = "until [[ -z $(compgen -G 'hutong-data/group-0/dense-*') ]]; do sleep 0.2; done";
    let page =
        page.concat().replace("hutong cluster backup", &format!("{freed}; hutong cluster backup"));
    let script = format!("trap 'kill -9 $(jobs -p) || true' EXIT\n{page}{FAULTS}");
    let script = script.replace("serve --dev", "serve --dev --no-page --listen $HUTONG_BOOTSTRAP");
    run(&script, &Scratch::new()).expect(0, "old records stay in the bucket");
}

/// Functions for the scripts below. A failure shows the commands that ran, and the node's log.
const FUNCTIONS: &str = r#"
    trap 'code=$?; kill -9 $(jobs -p) || true; ((code == 0)) || tail -n 20 log >&2' EXIT
    set -x
    store=file://$PWD/bucket
    mkdir bucket tmp
    export TMPDIR=$PWD/tmp
    await() { set +x; until "$@" &>/dev/null; do sleep 0.2; done; set -x; }
    serve() {
        hutong serve --dev --no-page --listen "$HUTONG_BOOTSTRAP" --metrics "127.0.0.1:$METRICS" \
            --journal-bytes 32MiB --segment-bytes 32MiB --data-dir "${data:-data}" "$@" 2>>log &
        node=$!
        await hutong topic list
    }
    stop() { kill -9 $node; wait $node || true; }
    configure() { hutong cluster config set hutong.bucket.pack.ms=1s "$@"; }
    tiered=(--config={remote.storage.enable=true,local.retention.ms=1s})
    says() { hutong "${@:2}" >said && grep -q "$1" said; }
    has_metric() {
        exec 3<>"/dev/tcp/127.0.0.1/$METRICS"
        printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3
        grep "^hutong_$1" <&3
    }
    is_freed() { says 'in the bucket' topic list && [[ -z $(compgen -G 'data/group-0/dense-*') ]]; }
    seq -f %0999.0f 100000 >sent
"#;

fn run(script: &str, dir: &Scratch) -> Ran {
    let port = free_ports(2);
    let mut shell = shell(script, dir);
    shell.env("HUTONG_BOOTSTRAP", format!("127.0.0.1:{port}"));
    Ran::of(
        shell.env("METRICS", (port + 1).to_string()).env("HUTONG_TEST_TIMINGS", "retention=500"),
    )
}

#[test]
fn commands_and_metrics_tell_where_records_lie_and_what_is_wrong_with_the_bucket() {
    let script = r#"
        serve --bucket "$store"
        hutong topic create events "${tiered[@]}"
        hutong produce events <sent
        configure hutong.backup.interval.ms=1s
        await is_freed
        says '^events .* 9[0-9.]* MiB  .* MiB in the bucket, .* on disk$' topic list
        says '^events .* 9[0-9.]* MiB (.* MiB in the bucket, .* on disk)$' topic describe events
        await says "^the bucket is $store, with a backup as of" cluster status
        has_metric 'bucket_problems.* 0$'

        # The collector deletes nothing while it can't read a claim.
        claim=bucket/claims/00000000000000ff-1-cluster-0000000000000001
        echo rot >$claim
        await says '^node 0: maintenance of the bucket has failed: .* is damaged' cluster status
        has_metric 'bucket_problems.* 1$'
        rm $claim
        await has_metric 'bucket_problems.* 0$'

        mv bucket unmounted
        await says "^node 0: records stay on this disk: .* isn't there" cluster status
        hutong consume events --until-end >read 2>waits &
        reader=$!
        await grep -q 'waiting for offset 0 of partition 0 of topic events' waits
        mv unmounted bucket
        wait $reader
        cmp read sent

        stop
        serve
        says '^node 0: the cluster has a bucket: start this node with --bucket$' cluster status
        has_metric 'bucket_problems.* 1$'
        [[ $(cat /proc/$node/task/*/comm) != *bucket* ]]
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn an_old_backup_keeps_a_deleted_topic_and_its_restore_reads_no_pack_and_adopts_them() {
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.{enable=false,interval.ms=500ms} hutong.bucket.grace.ms=1s
        hutong topic create events "${tiered[@]}"
        hutong produce events <sent
        await is_freed
        head -c 5000 sent >data/group-0/dense-$(printf %020d 999).records
        hutong cluster backup "$store" --per-second 1MiB &
        killed=$!
        await compgen -G 'tmp/hutong-backup-*/files'
        kill -9 $killed; wait $killed || true
        rm -f bucket/claims/*-begun-*
        hutong cluster backup "$store" --per-second 1MiB --catch-up-for 1 2>late || true
        grep -q "hasn't caught up with the producers in 1 s" late
        hutong cluster backup "$store"
        [[ -z $(ls tmp) ]]
        claims=(bucket/claims/*-backup-*)
        old=${claims[0]##*/} owner=${claims[0]:14:16}

        hutong topic delete events --purge
        are_dropped() { [[ -z $(grep -L '"spans":\[\]' bucket/claims/*-cluster-*) ]]; }
        await are_dropped
        hutong cluster backup "$store"
        touch bucket/$owner/0/00000000-0000000000000000
        await test ! -e bucket/$owner/0/00000000-0000000000000000
        stop
        cp -r bucket/$owner/0 packs
        truncate --size 0 bucket/$owner/0/*
        hutong cluster restore "$store" restored --backup "$old"
        says 'is a data directory already' cluster restore "$store" restored --if-new
        cp packs/* bucket/$owner/0
        data=restored serve --bucket "$store"
        hutong consume events --until-end | cmp - sent

        await has_metric 'bucket_ready 1'
        heir=$(ls bucket/claims | cut -c 1-16 | grep -v "$owner" | uniq)
        hutong bucket adopt "$store" "$owner" --by "$heir" 2>refusal || true
        grep -q 'may still run' refusal
        touch --date '2 days ago' bucket/claims/$owner-*
        await says "owners that have fallen silent: $owner;" cluster status
        hutong bucket adopt "$store" "$owner" --by "$heir"
        hutong topic delete events --purge
        await are_dropped
        hutong cluster backup "$store" --keep 1
        await test ! -e bucket/$owner/0
        says "$heir" bucket status "$store"
        hutong cluster status >status
        [[ $(<status) != *silent* ]]
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn an_automatic_backup_that_was_cut_off_holds_no_pack_beyond_the_grace_time() {
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.interval.ms=500ms hutong.bucket.grace.ms=1s
        is_backing_up() { ls bucket/claims | grep -E 'attempt|begun'; }
        set +x
        until kill -STOP $node; is_backing_up; do kill -CONT $node; sleep 0.01; done
        stop
        serve --bucket "$store"
        hutong topic create events "${tiered[@]}"
        hutong produce events <sent
        await is_freed
        hutong topic delete events --purge
        has_no_pack() { [[ -z $(compgen -G 'bucket/*/0/*') ]]; }
        await has_no_pack
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn a_copy_of_the_data_directory_deletes_no_pack_of_its_original() {
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.interval.ms=1s hutong.bucket.grace.ms=1s
        hutong topic create events "${tiered[@]}"
        await has_metric 'bucket_ready 1'
        stop
        cp -a data copy
        serve --bucket "$store"
        hutong produce events <sent
        await is_freed
        await grep '"spans":\[\[' -r bucket/claims --include '*-cluster-*'
        stop

        data=copy serve --bucket "$store"
        await says "a copy of this cluster's data directories" cluster status
        $(grep -o "hutong bucket adopt [^']*" said) 2>refusal && exit 1
        grep -q 'lacks up to .* pack' refusal
        hutong produce events <sent
        await compgen -G 'bucket/claims/*-split-*'
        hutong cluster restore "$store" restored 2>refusal || true
        grep -q 'two clusters have made backups' refusal
        stop

        serve --bucket "$store"
        await says "a copy of this cluster's data directories" cluster status
        hutong consume events --until-end | cmp - sent
        $(grep -o "hutong bucket adopt [^']*" said) 2>refusal && exit 1
        $(grep -o "hutong bucket adopt [^']*" said) $(grep -o -- '--give-up-records' refusal)
        is_alone() { [[ -z $(compgen -G 'bucket/claims/*-split-*') ]]; }
        await is_alone
        await has_metric 'bucket_problems.* 0$'
        hutong consume events --until-end | cmp - sent
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn a_disk_that_has_filled_up_while_the_bucket_was_away_takes_records_again_by_itself() {
    let Some(disk) = SmallDisk::mount() else { return };
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.interval.ms=1s
        hutong topic create events "${tiered[@]}"
        await has_metric 'bucket_ready 1'
        mv bucket unmounted
        while hutong produce events --retry-for 3 <sent; do :; done
        hutong cluster status >status || true
        grep -q 'the disk of node 0 is full' status
        stop
        serve --bucket "$store"
        mv unmounted bucket
        await hutong produce events <<<'room again'
        hutong produce events <sent
        hutong consume events --until-end >read
        head -n 100000 read | cmp - sent
        tail -n 100000 read | cmp - sent
    "#;
    let data = disk.path().join("data");
    run(&format!("{FUNCTIONS}data={}{script}", data.display()), &Scratch::new()).ok();
}

#[test]
fn a_second_place_reuses_only_a_backup_with_all_commits_and_is_collected_after_an_adoption() {
    let broker = Broker::small(1, &[]);
    let place = Scratch::new();
    broker.with_topic("t", 1, &[]);
    let url = format!("file://{}", place.path.display());
    let is_reused =
        || ask(&broker.address(), &format!("cluster backup {url}")).ok().contains("\n0 B");
    assert!(!is_reused() && is_reused());
    let bucket = Bucket::open(&Address::parse(&url, &Options::default()).unwrap()).unwrap();
    let last = claims::list(&bucket).unwrap().pop().unwrap();
    // So it is when a consumer commits between the two places of a cut.
    let mut claim = Claim::read(&bucket, &last).unwrap();
    assert!(!claim.last_entries().is_empty());
    claim.has_all_progress = false;
    claim.write(&bucket, &last).unwrap();
    assert!(!is_reused() && is_reused());

    let garbage = "0000000000000007/0/00000000-0000000000000000";
    bucket.put(garbage, "pack".into()).unwrap();
    Claim::default().write(&bucket, &ClaimName::of(last.owner, 0, ClaimKind::Adoption, 7)).unwrap();
    assert!(is_reused() && !place.path.join(garbage).exists());
}

#[test]
fn an_empty_cluster_adopts_no_records_and_the_advised_restore_has_them_all() {
    let script = r#"
        serve --bucket "$store"
        configure
        seq 10 | hutong produce events
        await has_metric 'bucket_ready 1'
        hutong cluster backup "$store"
        hutong cluster restore "$store" twin
        seq 11 1000 | hutong produce events
        hutong cluster backup "$store"
        stop
        # The cluster's own backups are those that an adoption deletes.
        for claim in bucket/claims/*-backup-*; do mv $claim ${claim/-backup-/-automatic-}; done
        owner=${claim:14:16}
        touch --date '2 days ago' bucket/claims/*
        others() { ls bucket/claims | grep automatic | cut -c 1-16 | grep -v $owner | uniq; }

        # A twin of an older backup has other records at the same offsets.
        data=twin serve --bucket "$store"
        seq 2000 | hutong produce events
        await others
        hutong cluster backup "$store"
        stop
        hutong bucket adopt "$store" $owner --by $(others) 2>refusal && exit 1
        grep -q 'lacks records of the newest backup' refusal
        rm bucket/claims/$(others)-*

        data=empty serve --bucket "$store"
        await says "fallen silent: $owner; 'hutong cluster restore'" cluster status
        await others
        stop
        stranger=$(others)
        adopt=(bucket adopt "$store" $owner --by)
        hutong "${adopt[@]}" $stranger 2>refusal && exit 1
        says 'automatic backup.* are deleted' "${adopt[@]}" $stranger --give-up-records --dry-run
        [[ $(ls bucket/claims) != *adoption* ]]

        rm bucket/claims/$stranger-*
        $(grep -o "hutong cluster restore [^']*" refusal)
        data=DIR serve --bucket "$store"
        configure hutong.backup.interval.ms=500ms
        await others
        hutong "${adopt[@]}" $(others)
        await test ! -e bucket/$owner
        hutong consume events --until-end | cmp - <(seq 1000)
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn an_adoption_needs_the_proof_that_the_heir_has_had_all_records() {
    let script = r#"
        start() {
            : >log
            data=$1 serve --bucket "$store"
            await grep 'ready for the owner' log
            owner=$(grep -oP -m 1 'ready for the owner \K\w+' log)
        }
        finish() { hutong cluster backup "$store"; stop; }
        # The cluster's own backups are those that an adoption deletes.
        fall_silent() {
            for own in bucket/claims/$1-*-backup-*; do mv $own ${own/-backup-/-automatic-}; done
            touch --date '2 days ago' bucket/claims/$1-*
        }
        is_refused() {
            hutong bucket adopt "$store" $1 --by $owner 2>refusal && exit 1
            grep -q "$2" refusal
        }
        start data
        original=$owner
        hutong cluster config set hutong.backup.enable=false
        seq 10 | hutong produce events
        hutong cluster backup "$store"
        for twin in deletes trims first second; do hutong cluster restore "$store" $twin; done
        seq 11 1000 | hutong produce events
        finish
        fall_silent $original

        start deletes
        deletes=$owner
        hutong topic delete events --purge
        finish
        is_refused $original 'up to 990 in topic events'
        start trims
        seq 2000 | hutong produce events
        hutong topic trim events --before 2000 --execute
        finish
        is_refused $original 'up to 990 in topic events'

        # Two restores of one backup write in the same term.
        start first
        first=$owner
        seq 990 | hutong produce events
        finish
        fall_silent $first
        start second
        seq 1001 1990 | hutong produce events
        finish
        is_refused $first 'up to 990 in topic events'
        says 'given up, .*up to 990' bucket adopt "$store" $first --by $owner \
            --give-up-records --dry-run
        [[ $(ls bucket/claims) != *adoption* ]]

        # A successor may delete what it has had, and a twin that has added nothing may go.
        hutong cluster restore "$store" successor --backup $original
        start successor
        is_refused $original 'without a backup of its own'
        $(grep -o "hutong cluster backup [^']*" refusal)
        hutong consume events --until-end | cmp - <(seq 1000)
        hutong topic delete events --purge
        finish
        hutong bucket adopt "$store" $original --by $owner
        fall_silent $deletes
        hutong bucket adopt "$store" $deletes --by $owner
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn a_damaged_claim_stops_no_restore_of_a_later_backup_and_is_never_passed_over_in_silence() {
    let script = r#"
        serve
        for last in 10 20 30; do
            seq $((last - 9)) $last | hutong produce events
            hutong cluster backup "$store"
        done
        claims=(bucket/claims/*-backup-*)
        rot() { cp -p $1 intact; printf rot | dd of=$1 bs=1 seek=20 conv=notrunc status=none; }
        rot ${claims[0]}
        hutong cluster verify "$store" 2>warning
        grep -q "${claims[0]#bucket/} .* is damaged" warning
        hutong cluster restore "$store" newest 2>warning
        grep -q "${claims[0]#bucket/} .* is damaged" warning

        cp -p intact ${claims[0]}
        rot ${claims[2]}
        hutong cluster verify "$store" && exit 1
        hutong cluster restore "$store" older 2>refusal && exit 1
        hutong cluster restore "$store" older $(grep -o -- '--backup .*' refusal)

        # --keep leaves the damaged backup and all its parts, so it can be put back.
        hutong cluster backup "$store" --keep 1 2>warning
        grep -q "${claims[2]#bucket/} .* is damaged" warning
        [[ ! -e ${claims[0]} && ! -e ${claims[1]} ]]
        cp -p intact ${claims[2]}
        hutong cluster verify "$store" --backup ${claims[2]##*/}
        stop
        data=newest serve
        hutong consume events --until-end | cmp - <(seq 30)
        stop
        data=older serve
        hutong consume events --until-end | cmp - <(seq 20)
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn the_status_checks_the_backup_that_a_restore_takes_and_a_round_promises_only_what_it_has_read() {
    let script = r#"
        serve --bucket "$store"
        hutong cluster config set hutong.backup.enable=false
        await has_metric 'bucket_ready 1'
        for _ in 1 2; do
            seq 10 | hutong produce events
            hutong cluster backup "$store"
        done
        claims=(bucket/claims/*-backup-*)
        late=${claims[0]/-[0-9]*-backup-/-9999999999999-backup-}
        mv ${claims[0]} $late
        touch $late
        mv bucket/*/files/${claims[1]##*-} away
        hutong bucket status "$store" 2>verdict && exit 1
        grep -q "files/${claims[1]##*-}/" verdict

        # The clock decides which parts a round reads, so all of them go.
        rm -r $late bucket/*/files
        hutong cluster config set hutong.backup.{enable=true,interval.ms=500ms}
        await grep "there is no such object; the new backup doesn't use it" log
        grep 'is whole' log && exit 1
        await hutong cluster verify "$store"
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn the_advice_for_a_lost_bucket_keeps_all_records_and_giving_the_bucket_up_ends() {
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.interval.ms=1s
        hutong topic create events --config remote.storage.enable=true
        hutong produce events <sent
        await says 'in the bucket' topic list
        mv bucket lost; mkdir bucket
        await says 'has no claim of this cluster' cluster status
        hutong topic alter events --config local.retention.ms=1s
        $(grep -o "hutong bucket adopt [^']*" said)
        await is_freed
        hutong consume events --until-end | cmp - sent

        # A second place gets anew what is damaged there.
        mkdir second
        back_up() { hutong cluster backup "file://$PWD/second" --bucket "$store" --keep 1; }
        await hutong bucket status "$store"
        back_up
        for object in second/*/0/* second/*/files/*/*; do
            printf rot | dd of=$object bs=1 seek=10 conv=notrunc status=none
        done
        back_up 2>damage
        grep -q '/0/.* is damaged; the new backup is whole' damage
        hutong cluster verify "file://$PWD/second"
    "#;
    let without = r#"
        stop
        serve
        hutong consume events --until-end >read
        [[ -s read ]]
        tail -n $(wc -l <read) sent | cmp - read
    "#;
    let giving_up = block("docs/operate/tiered-storage.md", 4);
    run(&format!("{FUNCTIONS}{script}{giving_up}{without}"), &Scratch::new()).ok();
}

#[test]
fn a_deleted_topic_leaves_the_automatic_backups_and_its_neighbour_stays_whole() {
    let script = r#"
        serve --bucket "$store"
        configure hutong.backup.interval.ms=1s hutong.bucket.{grace,erase}.ms=1s
        seq -f PERSONAL%0999.0f 1000 | hutong produce people
        hutong produce events <sent
        await grep -r '/dense-' bucket/claims
        grep -qr PERSONAL bucket
        hutong topic delete people --purge
        is_erased() { grep -qr PERSONAL bucket; (($? == 1)); }
        await is_erased
        stop
        hutong cluster restore "$store" restored
        data=restored serve --bucket "$store"
        hutong consume events --until-end | cmp - sent
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}

#[test]
fn no_records_leave_the_disk_for_a_rotten_pack_or_an_empty_mount_point() {
    let script = r#"
        serve --bucket "$store"
        configure
        hutong topic create events --config remote.storage.enable=true
        hutong produce events <sent
        await says 'in the bucket' topic list
        packs=(bucket/*/0/00000000-*)
        printf rot | dd of="${packs[0]}" bs=1 seek=100000 conv=notrunc status=none
        hutong cluster backup "$store" 2>verdict && exit 1
        grep -q "isn't whole: .* is damaged" verdict
        mv bucket/claims unmounted
        hutong topic alter events --config local.retention.ms=1s
        await grep 'has no claim' log
        is_freed && exit 1
        mv -T unmounted bucket/claims
        await is_freed
        hutong consume events --until-end | cmp - sent
    "#;
    run(&format!("{FUNCTIONS}{script}"), &Scratch::new()).ok();
}
