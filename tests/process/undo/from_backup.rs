//! Chosen topics come back from a backup into a running cluster.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};

use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::program::{Ran, shell};
use crate::records::config;
use crate::released::unpack;
use crate::waiting::LONG_PATIENCE;

/// Functions for the scripts below. A failure shows the commands that ran.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
    set -x
    mkdir -p tmp
    export TMPDIR=$PWD/tmp
    await() { set +x; until "$@" &>/dev/null; do sleep 0.1; done; set -x; }
    says() { hutong "${@:2}" >said && grep -q -- "$1" said; }
    refuses() {
        if hutong "${@:2}" 2>said; then return 1; fi
        cat said >&2
        grep -q -- "$1" said
    }
    is() { [[ $1 == "$2" ]]; }
    records() { hutong consume "$1" --from beginning --until-end -f '%p %o %T %k %h %v\n' | sort; }
    names() { hutong topic list | awk 'NR > 1 { print $1 }' | xargs; }
    is_tidy() { [[ -z $(ls -A tmp) ]]; }
"#;

/// Runs a script against a cluster. The restores in it must leave no temporary file.
#[track_caller]
fn run(bootstrap: &str, dir: &Scratch, script: &str) {
    let script = format!("{FUNCTIONS}{script}\nawait is_tidy");
    Ran::of(shell(&script, dir).env("HUTONG_BOOTSTRAP", bootstrap)).ok();
}

#[test]
fn a_topic_comes_back_with_its_offsets_settings_groups_and_queues_and_nothing_else_does() {
    let script = r#"
        hutong topic create orders -p 3 -c retention.ms=30d -c max.message.bytes=2000000
        for name in other gone; do seq 5 | hutong produce $name; done
        seq 900 | hutong produce orders -p 0 -H h=1 -z zstd
        seq 50 | hutong produce orders -p 2 -k key
        hutong topic trim orders -p 0 --before 100 --execute
        hutong group reset-offsets billing --topic orders --to-offset 40 --execute
        hutong consume other -g billing -n 2
        hutong topic create jobs
        seq 10 | hutong produce jobs
        echo later | hutong produce jobs --delay 1h
        hutong group alter workers -c share.record.lock.duration.ms=40000
        hutong consume jobs --queue workers --from beginning -n 4
        settings() { hutong topic describe orders | awk '$3 == "topic" { print $1, $2 }'; }
        { records orders; settings; } >before
        hutong cluster backup place

        says '^orders  *3  *850  *1 ' topic restore place --list --bootstrap 127.0.0.1:1
        refuses 'has a topic orders: .* --as' topic restore place orders
        refuses 'has no topic order: .* did you mean orders' topic restore place order
        hutong consume other -g billing --until-end
        hutong group alter workers -c share.record.lock.duration.ms=50000
        hutong topic delete orders jobs gone
        says 'orders is restored: 850 records in 3 partitions, 1 consumer group' \
            topic restore place orders jobs
        is "$(names)" 'jobs orders other'
        { records orders; settings; } | diff before -
        is "$(hutong consume orders -g billing --until-end -f '%p %o\n' | grep -m1 ^2)" '2 40'
        is "$(hutong consume other -g billing --until-end)" ''
        is "$(hutong consume jobs --queue workers -n 6 | xargs)" '5 6 7 8 9 10'
        says 'lock.duration.ms  *50000' group describe workers
        is "$(echo new | hutong produce orders -p 0 --print-offsets | xargs)" '1 0 900'

        says 'orders was restored from this backup already' topic restore place orders
        hutong topic delete orders
        hutong topic create orders -p 3
        refuses 'has a topic orders' topic restore place orders
        hutong topic delete orders
        hutong topic restore place orders
        { records orders; settings; } | diff before -
    "#;
    run(&Broker::small(2, &[]).address(), &Scratch::new(), script);
}

#[test]
fn a_topic_comes_back_beside_the_live_one_and_no_running_group_is_disturbed() {
    let script = r#"
        seq 10 | hutong produce orders
        hutong consume orders -g billing -n 3
        hutong consume orders -g audit -n 7
        hutong consume orders --queue workers --from beginning -n 8
        hutong cluster backup place
        seq 11 20 | hutong produce orders
        hutong consume orders -g billing >seen &
        await grep 20 seen
        refuses 'group billing has members' topic restore place orders --as old
        refuses 'is for one topic' topic restore place orders other --as old
        is "$(names)" orders
        hutong topic restore place orders --as old --exclude-groups 'bill.*'
        is "$(hutong consume old -g audit --until-end | xargs)" '8 9 10'
        is "$(hutong consume old --queue workers --until-end | xargs)" '9 10'
        is "$(hutong consume orders -g audit -n 1)" 8
        echo 21 | hutong produce orders
        await grep 21 seen
        is "$(xargs <seen)" "$(seq 4 21 | xargs)"
    "#;
    run(&Broker::small(1, &[]).address(), &Scratch::new(), script);
}

#[test]
fn a_topic_in_the_backups_trash_comes_back_and_takes_the_place_of_a_live_one() {
    let script = r#"
        hutong topic create locked -c delete.topic.enable=false
        seq 10 | hutong produce orders
        hutong consume orders -g billing -n 3
        hutong consume orders --queue workers --from beginning -n 8
        hutong topic delete orders
        echo new | hutong produce orders
        hutong cluster backup place
        hutong topic purge orders
        refuses 'several topics orders' topic restore place orders --as old
        says '^orders  *1  *10  *2 .* deleted' topic restore place --list
        id=$(awk '/deleted/ { print $5 }' said)
        hutong topic restore place orders --as old --id "$id"
        hutong topic delete old
        hutong topic undelete old --as orders --replace
        is "$(hutong consume orders -g billing --until-end | xargs)" "$(seq 4 10 | xargs)"
        is "$(hutong consume orders --queue workers --until-end | xargs)" '9 10'
        is "$(hutong consume orders.replaced --until-end)" new
    "#;
    run(&Broker::small(1, &[]).address(), &Scratch::new(), script);
}

#[test]
fn three_nodes_get_the_backup_before_a_time_with_its_replicas_from_the_groups_that_have_it() {
    let script = r#"
        hutong topic create orders -p 2
        hutong topic create lone --replication-factor 1
        seq 10 | hutong produce orders -p 1
        seq 5 | hutong produce lone
        hutong consume lone -g billing -n 2
        hutong cluster backup place
        time=@$(date +%s%3N)ms
        seq 11 20 | hutong produce orders -p 1
        hutong cluster backup place
        hutong topic delete orders lone
        refuses 'no backup of a cluster from before' topic restore place orders --before 1d
        hutong topic restore place orders --before "$time"
        is "$(hutong consume orders --until-end | xargs)" "$(seq 10 | xargs)"

        rm place/000002/group-[0-3]/segment-*
        refuses 'is damaged' topic restore place orders --as new
        hutong topic restore place lone
        is "$(hutong consume lone -g billing --until-end | xargs)" '3 4 5'
        is "$(hutong topic list | awk 'NR > 1 { print $1, $3 }' | xargs)" 'lone 1 orders 3'
    "#;
    run(&Nodes::start(3, &["--groups", "4"]).bootstrap(), &Scratch::new(), script);
}

#[test]
fn only_committed_transactions_come_back_and_an_open_one_holds_nothing_up() {
    let broker = Broker::small(1, &["--groups", "5"]);
    let dir = Scratch::new();
    let at = &broker.address();
    run(at, &dir, "hutong topic create orders; hutong topic create other -p 5");
    let consumer: BaseConsumer = config(at).set("group.id", "billing").create().unwrap();
    let mut open = Vec::new();
    for (offset, outcome) in (1..).zip(["committed", "aborted", "open", "also open", "behind"]) {
        let producer: BaseProducer = config(at).set("transactional.id", outcome).create().unwrap();
        producer.init_transactions(LONG_PATIENCE).unwrap();
        producer.begin_transaction().unwrap();
        for topic in ["orders", "other"] {
            producer.send(BaseRecord::<(), _>::to(topic).payload(outcome)).unwrap();
        }
        producer.flush(LONG_PATIENCE).unwrap();
        if outcome != "behind" {
            let mut offsets = TopicPartitionList::new();
            offsets.add_partition_offset("orders", 0, Offset::Offset(offset)).unwrap();
            let group = consumer.group_metadata().unwrap();
            producer.send_offsets_to_transaction(&offsets, &group, LONG_PATIENCE).unwrap();
        }
        match outcome {
            "aborted" => producer.abort_transaction(LONG_PATIENCE).unwrap(),
            "open" | "also open" => open.push(producer),
            _ => producer.commit_transaction(LONG_PATIENCE).unwrap(),
        }
    }
    let script = r#"
        hutong cluster backup place
        hutong topic restore place orders --as old
        is "$(hutong consume old --until-end --uncommitted | xargs)" 'committed behind'
        says '^ *old  *0  *1 ' group describe billing
    "#;
    run(at, &dir, script);
    open.iter().for_each(|producer| _ = producer.abort_transaction(Duration::from_secs(5)));
}

#[test]
fn a_compacted_topic_keeps_its_gaps_and_its_deleted_keys_stay_deleted() {
    let script = r#"
        hutong topic create users -c cleanup.policy=compact -c max.compaction.lag.ms=1s
        printf 'a:1\nb:1\na:2\n' | hutong produce users -K :
        has() { is "$(hutong consume users --until-end -f '%o:%k:%v\n' --null - | xargs)" "$1"; }
        await has '1:b:1 2:a:2'
        hutong topic alter users -c max.compaction.lag.ms=1d
        echo b: | hutong produce users -K : -Z
        hutong cluster backup place
        hutong topic delete users
        hutong topic restore place users
        has '1:b:1 2:a:2 3:b:-' || has '2:a:2 3:b:-'
        says 'cleanup.policy  *compact  *topic' topic describe users
    "#;
    let broker = Broker::small(1, &[]).with_timings("retention=200");
    run(&broker.address(), &Scratch::new(), script);
}

#[test]
fn records_that_have_expired_since_the_backup_are_only_dropped_on_request() {
    let script = r#"
        hutong cluster config set hutong.retention.hold=true
        hutong topic create short -c retention.ms=1s
        seq 10 | hutong produce short
        echo '{"value":"late","timestamp":1000}' | hutong produce backlog --json
        hutong cluster backup place
        sleep 3
        hutong topic restore place short --as held
        hutong topic delete short backlog held
        hutong cluster config unset hutong.retention.hold --execute
        refuses 'oldest 10 of the 10 records of topic short' topic restore place short backlog
        is "$(names)" ''
        hutong topic restore place backlog
        hutong topic restore place short --config retention.ms=1d
        hutong topic restore place short --as dropped --drop-expired
        is_empty() { is "$(hutong consume dropped --until-end)" ''; }
        await is_empty
        is "$(hutong consume short backlog --until-end | wc -l)" 11
    "#;
    let broker = Broker::small(1, &[]).with_timings("retention=200");
    run(&broker.address(), &Scratch::new(), script);
}

#[test]
fn a_killed_restore_leaves_nothing_behind_and_goes_on_with_the_same_backup() {
    let script = r#"
        seq -f %0999.0f 3000 >sent
        hutong topic create orders
        split -l 100 --filter 'hutong produce orders' sent
        hutong consume orders -g billing -n 2990 >/dev/null
        hutong cluster backup place
        echo newer | hutong produce orders
        hutong cluster backup place
        hutong topic delete orders --purge
        has_begun() { [[ $(hutong consume orders --until-end) ]]; }
        has_ended() { ! grep -qs '^State:.[^Z]' "/proc/$node/status"; }
        for victims in command both; do
            hutong topic restore place/000001 orders --per-second 1KiB &
            await has_begun
            await compgen -G 'tmp/*/files/data/hutong.json'
            node=$(grep -lsa "$TMPDIR/hutong-backu[p]" /proc/[0-9]*/cmdline | cut -d / -f 3) || true
            if [[ $victims == both ]]; then kill -STOP $!; kill -9 "$node"; fi
            kill -9 $!
            await has_ended
            # The node also looks ended for a moment while it starts the program that tidies up.
            [[ $victims == both ]] || await is_tidy
        done
        says 'no copy is left' mirror promote --all --force
        echo early | refuses 'being restored' produce orders
        refuses 'unfinished restore of another backup' topic restore place/000002 orders
        hutong cluster backup halfway
        refuses 'has only a part' topic restore halfway orders --as half
        says 000001 topic restore place orders
        hutong consume orders --until-end | cmp - sent
        is "$(hutong consume orders -g billing --until-end | wc -l)" 10
    "#;
    run(&Broker::small(1, &[]).address(), &Scratch::new(), script);
}

#[test]
fn with_acls_a_restore_needs_rights_and_nobody_else_can_read_through_it() {
    let script = r#"
        open=$HUTONG_BOOTSTRAP
        echo admin-secret >admin.pw; echo ann-secret >ann.pw
        hutong serve --dev --no-page --listeners SASL_PLAINTEXT://127.0.0.1:0 \
            --bootstrap-user admin --bootstrap-password-file admin.pw 2>log &
        await grep 'hutong ready' log
        HUTONG_BOOTSTRAP=$(grep -o 'shard at [0-9.:]*' log | cut -c 10-)
        export HUTONG_USER=admin HUTONG_PASSWORD=admin-secret
        await hutong user create ann --new-password-file ann.pw
        hutong acl allow revoked read --topic orders
        hutong quota set --for-user restore --consumer-byte-rate 1
        seq -f %0999.0f 300 >sent
        split -l 100 --filter 'hutong produce orders' sent
        hutong consume orders -g billing -n 299 >/dev/null
        hutong cluster backup place
        hutong topic delete orders
        hutong acl remove revoked --all

        to_open() { HUTONG_USER= HUTONG_PASSWORD= HUTONG_BOOTSTRAP=$open "$@"; }
        to_open refuses 'every client could read' topic restore place orders
        to_open hutong topic restore place orders --no-acls
        as_ann() { HUTONG_USER=ann HUTONG_PASSWORD=ann-secret "$@"; }
        as_ann refuses 'topic orders' topic restore place orders
        hutong acl allow ann create read --topic orders
        as_ann refuses 'needs READ, WRITE, ALTER' topic restore place orders
        hutong acl allow ann write alter alter-configs --topic orders

        hutong topic restore place orders --per-second 1KiB &
        await grep -s 'hutong ready' -r tmp --include log
        node=$(grep -ho 'shard at [0-9.:]*' tmp/*/files/log | cut -c 10-)
        is "$(stat -c %a tmp/*)" 700
        for command in 'consume orders -n 1' 'cluster backup stolen' 'cluster status'; do
            refuses '' $command --bootstrap "$node"
            HUTONG_USER= HUTONG_PASSWORD= refuses '' $command --bootstrap "$node"
        done
        kill $!

        as_ann refuses 'group billing' topic restore place orders
        hutong acl allow ann read --group billing
        as_ann hutong topic restore place orders
        hutong consume orders --until-end | cmp - sent
        is "$(hutong consume orders -g billing --until-end | wc -l)" 1
        if says revoked acl list; then exit 1; fi
    "#;
    run(&Broker::small(1, &[]).address(), &Scratch::new(), script);
}

#[test]
fn a_tiered_topic_comes_from_a_bucket_to_which_nothing_is_written() {
    let script = r#"
        mkdir bucket
        store=file://$PWD/bucket
        (
            export HUTONG_TEST_TIMINGS=retention=500
            exec hutong serve --dev --no-page --listen 127.0.0.1:0 --bucket "$store" \
                --journal-bytes 32MiB --segment-bytes 32MiB --set hutong.bucket.pack.ms=1s 2>log
        ) &
        await grep 'hutong ready' log
        old=$(grep -o 'shard at [0-9.:]*' log | cut -c 10-)
        seq -f %0999.0f 80000 >sent
        is_freed() {
            says 'in the bucket' topic list && [[ -z $(compgen -G 'hutong-data/group-0/dense-*') ]]
        }
        (
            HUTONG_BOOTSTRAP=$old
            hutong topic create events -c remote.storage.enable=true -c local.retention.ms=1s
            hutong produce events <sent
            await is_freed
            hutong cluster backup "$store"
            hutong backup hutong-data copy
        )
        kill -9 $!
        objects() { find bucket -printf '%p %s %T@\n' | sort; }
        objects >before

        hutong topic restore "$store" events
        hutong consume events --until-end | cmp - sent
        refuses 'name it with --bucket' topic restore copy events --as second
        refuses 'passed its retention' \
            topic restore copy events --as second --bucket "$store" --config retention.ms=1
        hutong topic restore copy events --as second --bucket "$store"
        hutong consume second --until-end | cmp - sent
        refuses 'no such backup' topic restore "$store" events --as third --before 1d
        objects | diff before -

        rm bucket/*/0/00000000-*
        refuses 'the bucket lacks 1 pack' topic restore "$store" events --as third --wait 1
    "#;
    run(&Broker::small(1, &[]).address(), &Scratch::new(), script);
}

#[test]
fn the_backups_of_earlier_releases_give_the_records_that_a_whole_restore_gives() {
    let script = r#"
        hutong cluster config set hutong.retention.hold=true
        hutong topic restore "$backup" $topics --no-acls
        hutong cluster restore "$backup" whole --hold-retention
        hutong serve --dev --no-page --listen 127.0.0.1:0 --data-dir whole $options \
            --super-users User:ANONYMOUS 2>log &
        await grep 'hutong ready' log
        whole=$(grep -o 'shard at [0-9.:]*' log | cut -c 10-)
        has_ended() { ! says 'Ongoing\|Prepare' transaction list --bootstrap "$whole"; }
        await has_ended
        for topic in $topics; do
            records $topic >restored
            [[ -s restored ]]
            HUTONG_BOOTSTRAP=$whole records $topic | cmp - restored
        done
    "#;
    let bucket = "backup=file://$PWD/backup options=--bucket=$backup";
    for (release, shape, place, topics) in [
        ("ad09c57", "backup", "backup=backup", "orders payments trimmed jobs-1"),
        ("1b980ab", "copy", "backup=copy", "orders payments steps-1"),
        ("7c5deea", "backup", bucket, "aborted-2 open-2 tiered-1 hurried jobs-2"),
    ] {
        let broker = Broker::small(1, &[]);
        let dir = Scratch::new();
        unpack(&format!("{release}/{shape}.tar.zst"), &dir.path.join(shape));
        run(&broker.address(), &dir, &format!("{place} topics='{topics}'{script}"));
    }
}
