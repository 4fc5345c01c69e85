//! Tests how the layout learns the nodes' numbers of shards, and when a balance is made.

use hutong_core::metadata::Layout;
use hutong_core::metadata::layout::loads::Loads;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::Cluster;

fn layout(cluster: &mut Cluster) -> Layout {
    cluster.layout_told(0)
}

fn shards(layout: &Layout) -> Vec<u16> {
    layout.nodes.values().map(|node| node.shards).collect()
}

fn balance(cluster: &mut Cluster) -> Result<(), String> {
    let epoch = layout(cluster).epoch;
    cluster.change(1, Change::BalanceLoads { epoch, loads: Loads::default() })
}

#[test]
fn an_older_cluster_is_balanced_after_its_upgrade_and_only_when_asked() {
    let mut cluster = Cluster::boot(4, |node, config| {
        (config.groups, config.rack) = (4, ["a", "a", "b", "c"][node].into());
        (config.formed_level, config.marked_level) = (FeatureLevel(2), FeatureLevel(2));
    });
    cluster.run_ms(9000);
    // The groups were placed without a look at the racks, and stay there.
    let formed = Layout::formed(4, &[0, 1, 2, 3].map(NodeId)).groups;
    let risen = layout(&mut cluster);
    assert_eq!((shards(&risen), &risen.groups), (vec![1; 4], &formed));
    assert_eq!(cluster.said(0, "run 'hutong cluster balance' once"), 1);
    assert_eq!(cluster.said(0, "'hutong cluster balance' spreads them"), 1);
    let refused =
        cluster.change(1, Change::BalanceLoads { epoch: 0, loads: Loads::default() }).unwrap_err();
    assert!(refused.contains("changed by somebody else"), "{refused}");
    balance(&mut cluster).expect("it is made");
    cluster.run_ms(4000);
    assert_ne!(layout(&mut cluster).groups, formed);

    cluster.kill(2);
    cluster.run_ms(2000);
    let refused = balance(&mut cluster).unwrap_err();
    assert!(refused.contains("node 2 can't be reached"), "{refused}");
}

#[test]
fn a_restart_with_other_shards_is_noted() {
    let mut cluster = Cluster::start(3);
    assert_eq!(shards(&layout(&mut cluster)), [1; 3]);
    cluster.kill(2);
    cluster.reconfigure(2, |config| config.shards = 2);
    // The rig runs only shard 0 of the node.
    cluster.hang(2, |output| matches!(output, Output::SendShard { .. }));
    cluster.restart(2);
    cluster.run_ms(3000);
    assert_eq!(shards(&layout(&mut cluster)), [1, 1, 2]);
}
