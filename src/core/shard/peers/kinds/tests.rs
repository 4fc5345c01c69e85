//! Tests that each request has the bytes that nodes of other releases know.

use crate::metadata::layout::growth::JournalRoom;
use crate::metadata::layout::loads::PartitionLoad;
use crate::shard::boundary::ages::Spared;
use crate::shard::boundary::endpoints::Endpoints;
use crate::shard::boundary::gossip::{CatalogMark, GroupReport, InSync};
use crate::shard::boundary::input::DiskSpace;
use crate::shard::peers::hello::tests::encoded;
use crate::shard::peers::kinds::RequestKind;
use crate::shard::peers::refusal::Refusal;
use crate::shard::peers::wire::gossip::Gossip;
use crate::shard::peers::wire::repair::{JournalPlace, JournalQuestion};
use crate::shard::peers::wire::settled::{CleanedAsked, SettledQuestion};
use crate::shard::peers::wire::snapshot::{
    InstallProgress, Offer, PartHead, PartOf, ReplicaStatus,
};
use crate::shard::peers::wire::{Reach, RelayRoute, Request};
use hutong_protocol::model::ids::{FirstKey, NodeId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset, Position, Term};
use hutong_protocol::model::refusal::RefusalCode;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;

const GROUP: RaftGroupId = RaftGroupId(6);
const TERM: Term = Term(9);
const PLACE: JournalPlace =
    JournalPlace { group: GROUP, at: Position(0x3000), previous_crc: Some(0xabcd) };
const CHAIN: Chain =
    Chain { index: LogIndex(5), term: Term(2), crc: 0x0102_0304, end: Position(0x4000) };
const OFFER: Offer =
    Offer { start: Position(0x1000), until: CHAIN, checkpoint_bytes: 7, term: TERM };

/// A request, and its bytes in hexadecimal with a space after each field.
type Example = (Request<'static>, &'static str);

fn about_nodes() -> Vec<Example> {
    let refusal = Refusal { code: RefusalCode::OtherDirectory, ..Refusal::from("no".to_string()) };
    let mark = CatalogMark { version: 5, access_version: 0xab };
    let route = RelayRoute { group: GROUP, origin: NodeId(3), onward: vec![NodeId(1)] };
    let gossip = Gossip {
        node: NodeId(3),
        age_ms: 7,
        catalog: Some(mark),
        is_out_of_date: false,
        hears: vec![NodeId(1)],
        leads: vec![InSync { group: GROUP, term: TERM, nodes: vec![NodeId(3)] }],
        shards: 2,
        rack: "a".into(),
        endpoints: Endpoints::unnamed("b", 9),
        room: JournalRoom { by_disk: Some(6), ..JournalRoom::FIXED },
        reports: vec![GroupReport { group: GROUP, end: Position(0x4000), bytes: 5 }],
        partitions: vec![PartitionLoad { key: PartitionKey(2), share_ppm: 3, bytes: 4 }],
        space: Some(DiskSpace { total: 9, free: 8 }),
        state_budget: None,
    };
    vec![
        (
            Request::Gossip(Box::new(gossip)),
            "28 03000000 07000000 01 0500000000000000 ab00000000000000 00 0100 01000000 \
             0100 06000000 0900000000000000 0100 03000000 0200 0100 61 01 0000 0100 62 0900 \
             01 00 0600 ffff 0100 06000000 0040000000000000 0500000000000000 \
             0100 02000000 03000000 0400000000000000 0900000000000000 0800000000000000",
        ),
        (Request::Catalog(mark), "29 0500000000000000 ab00000000000000"),
        (Request::Relay { route, request: &[3] }, "2a 06000000 03000000 0100 01000000 03"),
        (Request::Probe(&[0; 2]), "2b 0000"),
        (Request::Propose { command: b"cmd" }, "03 636d64"),
        (Request::Refuse(Refusal { speaks: 11, ..refusal }), "06 0200 6e6f 01 0b00 01"),
        (Request::Epoch { epoch: 1 << 40 }, "07 0000000000010000"),
        (Request::Layout, "08"),
        (Request::Mark { level: FeatureLevel(2) }, "0e 0200"),
    ]
}

fn about_groups() -> Vec<Example> {
    let raft = |at_once| Request::Raft { group: GROUP, at_once, message: b"raft" };
    vec![
        (raft(false), "01 06000000 00 72616674"),
        (raft(true), "01 06000000 01 72616674"),
        (Request::Leads { group: GROUP, term: TERM }, "02 06000000 0900000000000000"),
        (Request::Losses { question: b"ab" }, "31 6162"),
        (Request::Where { group: GROUP }, "04 06000000"),
        (Request::Members { group: GROUP }, "05 06000000"),
        (Request::Quorum { group: GROUP }, "32 06000000"),
        (Request::Transact { group: GROUP, messages: b"ab" }, "18 06000000 6162"),
        (Request::Queues { group: GROUP, message: b"ab" }, "1d 06000000 6162"),
        (Request::Move { group: GROUP, message: b"ab" }, "2c 06000000 6162"),
        (Request::Starts { group: GROUP, message: b"ab" }, "33 06000000 6162"),
        (Request::Schemas { group: GROUP, request: b"ab" }, "3c 06000000 6162"),
        (Request::Leaves, "1c"),
        (Request::Clock(Wallclock(7)), "1e 0700000000000000"),
        (
            Request::Spared(Spared { last_key: FirstKey(3), left_ms: 7 }),
            "2d 03000000 0700000000000000",
        ),
        (Request::BadDisk { group: GROUP, is_full: false }, "0d 06000000 00"),
        (Request::BadDisk { group: GROUP, is_full: true }, "0d 06000000 01"),
    ]
}

fn about_snapshots() -> Vec<Example> {
    let part = |of, at| Request::Part {
        group: GROUP,
        head: PartHead { snapshot: LogIndex(5), of, at },
        bytes: b"part",
    };
    let stands = |status| Request::Status { group: GROUP, status };
    let reach = Reach { last: CHAIN, applied: Chain::default() };
    let progress =
        InstallProgress { offer: OFFER, checkpoint: 3, last: CHAIN, flushed: Position(0x2000) };
    vec![
        (
            Request::Offer { group: GROUP, offer: OFFER },
            "0a 06000000 0010000000000000 \
             0500000000000000 0200000000000000 04030201 0040000000000000 \
             0700000000000000 0900000000000000",
        ),
        (part(PartOf::Checkpoint, 1), "0b 06000000 0500000000000000 00 0100000000000000 70617274"),
        (part(PartOf::Journal, 2), "0b 06000000 0500000000000000 01 0200000000000000 70617274"),
        (stands(ReplicaStatus::Absent), "0c 06000000"),
        (
            stands(ReplicaStatus::Reaches(reach)),
            "0c 06000000 00 \
             0500000000000000 0200000000000000 04030201 0040000000000000 \
             0000000000000000 0000000000000000 00000000 0000000000000000",
        ),
        (
            stands(ReplicaStatus::Empty { term: TERM, discarded: Some(LogIndex(8)) }),
            "0c 06000000 01 0900000000000000 0800000000000000",
        ),
        (
            stands(ReplicaStatus::Installing(progress)),
            "0c 06000000 02 0010000000000000 \
             0500000000000000 0200000000000000 04030201 0040000000000000 \
             0700000000000000 0900000000000000 \
             0300000000000000 \
             0500000000000000 0200000000000000 04030201 0040000000000000 0020000000000000",
        ),
    ]
}

fn about_journals() -> Vec<Example> {
    let unknown = JournalPlace { previous_crc: None, ..PLACE };
    let asked = Request::Journal;
    let settled = |question| Request::Settled { group: GROUP, question };
    let key = PartitionKey(4);
    let until = Offset(7);
    let give = Request::Give { node: NodeId(3), place: PLACE, entry: b"entry" };
    vec![
        (asked(JournalQuestion::Entry(PLACE)), "10 06000000 0030000000000000 01 cdab0000"),
        (asked(JournalQuestion::Sums(unknown)), "11 06000000 0030000000000000 00 00000000"),
        (asked(JournalQuestion::Held(PLACE)), "12 06000000 0030000000000000 01 cdab0000"),
        (
            asked(JournalQuestion::Led(PLACE, TERM)),
            "13 06000000 0030000000000000 01 cdab0000 0900000000000000",
        ),
        (Request::Damaged { group: GROUP }, "14 06000000"),
        (
            settled(SettledQuestion::Records(vec![(key, Offset(1)..until)])),
            "16 06000000 04000000 0100000000000000 0700000000000000",
        ),
        (
            settled(SettledQuestion::Cleaned(vec![CleanedAsked { key, until, age_ms: 2 }])),
            "17 06000000 04000000 0700000000000000 0200000000000000",
        ),
        (give, "15 03000000 06000000 0030000000000000 01 cdab0000 656e747279"),
    ]
}

#[test]
fn each_request_has_the_bytes_that_other_releases_know() {
    let examples = [about_nodes(), about_groups(), about_snapshots(), about_journals()].concat();
    for (request, expected) in &examples {
        let bytes = encoded(|out| request.encode(out));
        let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(found, expected.replace(' ', ""), "{request:?}");
        assert_eq!(Request::decode(&bytes).as_ref(), Ok(request));
    }
    for kind in RequestKind::ALL {
        let has_example = examples.iter().any(|(request, _)| request.kind() == Some(*kind));
        assert!(has_example, "give {kind:?} an example in this file");
    }
}
