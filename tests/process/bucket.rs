//! Runs the manual's page on buckets, with a directory as the bucket.

use crate::broker::{Scratch, free_ports};
use crate::program::{Ran, block, shell};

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
    let (dir, address) = (Scratch::new(), format!("127.0.0.1:{}", free_ports(1)));
    let page = [1, 2, 3].map(|number| block("docs/operate/bucket.md", number));
    // A backup only leaves out what a checkpoint knows to be packed.
    let freed = "until [[ -z $(compgen -G 'hutong-data/group-0/dense-*') ]]; do sleep 0.2; done";
    let page =
        page.concat().replace("hutong cluster backup", &format!("{freed}; hutong cluster backup"));
    let script = format!("trap 'kill -9 $(jobs -p) || true' EXIT\n{page}{FAULTS}");
    let script =
        script.replace("serve --dev", &format!("serve --dev --no-page --listen {address}"));
    let settings =
        [("HUTONG_BOOTSTRAP", address.as_str()), ("HUTONG_TEST_TIMINGS", "retention=500")];
    Ran::of(shell(&script, &dir).envs(settings)).expect(0, "old records stay in the bucket");
}
