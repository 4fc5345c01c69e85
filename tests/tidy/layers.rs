//! The rules about imports: which module may import which, and how large a circle may be.

use super::{CORE, circles, files, folder_in_shard, paths_behind, report, sources};

/// The modules of the protocol and the core that the files below each path may import. The first
/// matching line counts. An entry with `::` allows only one part of a module. Cargo keeps the order
/// of the crates.
///
/// Modules of the same layer don't import each other. `shard` connects them.
const IMPORTS: &[(&str, &[&str])] = &[
    ("protocol/model", &[]),
    ("protocol/limits", &[]),
    ("protocol/kafka/rights_fields", &["limits", "model", "security"]),
    ("protocol/", &["limits", "model"]),
    ("core/dense", &["journal", "kafka", "limits", "model", "partition"]),
    ("core/packs", &["dense", "journal", "limits", "model", "replicated"]),
    ("core/replica", &["journal", "limits", "model"]),
    ("core/metadata", &["limits", "model", "security"]),
    ("core/partition", &["kafka::varint", "limits", "model"]),
    ("core/shard", CORE),
    ("core/coordinator", &["limits", "model", "replicated"]),
    ("core/transactions", &["limits", "model", "replicated"]),
    ("core/moves", &["limits", "model", "replicated", "transactions"]),
    ("core/queues", &["kafka", "limits", "model", "replicated"]),
    ("core/", &["limits", "model"]),
    // The checks of records read Produce requests, and the registry's topic holds batches.
    ("node/registry", &["kafka", "limits", "model", "shard"]),
    // From `kafka`, only the end of a frame is needed, because sockets deliver bytes and a shard
    // takes complete frames, and the findings about the bucket that a shard passes on. From
    // `metadata`, a node needs its cluster's layout and first settings, and a backup the deleted
    // topics and the bucket's settings. `duplex` is needed by a shard that must ask other nodes
    // before it can start. From `replica`, a backup needs the vote files, and its tests the members
    // of a group.
    (
        "node/",
        &[
            "dense",
            "duplex",
            "journal",
            "kafka::bucket_fields",
            "kafka::frame",
            "limits",
            "metadata::BucketConfig",
            "metadata::Catalog",
            "metadata::settings",
            "metadata::layout",
            "metadata::legacy",
            "metadata::placement",
            "model",
            "packs",
            "replica::members",
            "replica::vote",
            "security",
            "shard",
        ],
    ),
    // It knows formats of records, and neither requests nor the broker.
    ("schema/", &["kafka::varint", "limits", "model"]),
    // It reads the files of a stopped node, so it must know their contents and recover them like a
    // start.
    ("cli/journal", CORE),
    // It sends requests to nodes that Kafka clients can't send, and knows which of Kafka's settings
    // have other names here.
    (
        "cli/cluster/",
        &[
            "kafka",
            "limits",
            "metadata::settings",
            "metadata::layout",
            "metadata::placement",
            "model",
            "shard::peers",
        ],
    ),
    // It must know the defaults of the settings that delete records.
    ("cli/apply/order", &["metadata", "model", "security"]),
    // It works on a bucket, without a cluster.
    ("cli/bucket.rs", &["model::text", "packs"]),
    // All others are clients like any other.
    ("", &["kafka", "limits", "model", "security"]),
];

/// The folders of `shard` that each folder may import. Each folder comes after all that it may
/// import, so there are no cycles. `turn` is the shard itself, and `shard/mod.rs` belongs to it.
const SHARD_IMPORTS: &[(&str, &[&str])] = &[
    ("boundary", &[]),
    ("counters", &[]),
    ("peers", &["boundary"]),
    ("log", &["boundary", "counters"]),
    ("replication", &["boundary", "log", "peers"]),
    ("repair", &["boundary", "peers", "replication"]),
    ("read", &["boundary", "log", "repair", "replication"]),
    ("start", &["boundary", "log", "peers", "repair", "replication"]),
    ("restore", &["boundary", "log", "peers", "repair", "replication", "start"]),
    ("cluster", &["boundary", "log", "peers", "replication", "start"]),
    ("storage", &["boundary", "cluster", "log", "peers", "repair", "replication"]),
    ("control", &["boundary", "cluster", "log", "peers", "replication"]),
    ("clients", &["boundary", "cluster", "counters", "peers"]),
    (
        "api",
        &[
            "boundary",
            "clients",
            "cluster",
            "counters",
            "log",
            "peers",
            "read",
            "repair",
            "replication",
            "storage",
        ],
    ),
    (
        "turn",
        &[
            "api",
            "boundary",
            "clients",
            "cluster",
            "control",
            "counters",
            "log",
            "peers",
            "read",
            "repair",
            "replication",
            "start",
            "storage",
        ],
    ),
    (
        "report",
        &[
            "api",
            "boundary",
            "clients",
            "control",
            "counters",
            "log",
            "peers",
            "repair",
            "replication",
            "turn",
        ],
    ),
];

const CIRCLE_FILES_MAX: usize = 8;

#[test]
fn imports_go_only_where_the_table_allows() {
    let mut broken = Vec::new();
    for file in sources() {
        let below = |(path, _): &&(&str, _)| file.path["src/".len()..].starts_with(path);
        let (_, allowed) = IMPORTS.iter().find(below).expect("the last line has all paths");
        let is_core = CORE.contains(&file.module.as_str());
        let roots = &["hutong_protocol::", "hutong_core::", "crate::"][..2 + usize::from(is_core)];
        for (number, line) in file.code() {
            for root in roots {
                for module in paths_behind(line, root) {
                    let is_part = |entry: &&str| {
                        let (of, part) = entry.split_once("::").unwrap_or_default();
                        of == module
                            && paths_behind(line, &format!("{root}{of}::")).all(|it| it == part)
                    };
                    let may = allowed.contains(&module) || allowed.iter().any(is_part);
                    if module != file.module && !may {
                        let path = &file.path;
                        broken.push(format!("{path}:{number}: {module} is not in {allowed:?}"));
                    }
                }
                if line.contains(&format!("{root}{{")) {
                    broken.push(format!("{}:{number}: write one `use {root}` for each", file.path));
                }
            }
            if is_core && supers(line) > file.depth - 1 + usize::from(line.starts_with(' ')) {
                broken.push(format!("{}:{number}: `super` leaves the module", file.path));
            }
        }
    }
    report("modules import only what is below them, and never a sibling", &broken);
}

#[test]
fn circles_of_imports_are_small() {
    let mut broken = Vec::new();
    for lib in ["src", "tools"].into_iter().flat_map(|folder| files(folder, "/lib.rs")) {
        let large = circles::of_crate(&lib).into_iter().filter(|it| it.len() > CIRCLE_FILES_MAX);
        broken.extend(large.map(|circle| format!("{circle:?}")));
    }
    report(&format!("at most {CIRCLE_FILES_MAX} files import each other in a circle"), &broken);
}

#[test]
fn folders_of_the_shard_are_layers() {
    let mut broken = Vec::new();
    for (at, (folder, allowed)) in SHARD_IMPORTS.iter().enumerate() {
        let below = &SHARD_IMPORTS[..at];
        for other in allowed.iter().filter(|other| !below.iter().any(|(name, _)| name == *other)) {
            broken.push(format!("SHARD_IMPORTS: {other} doesn't stand before {folder}"));
        }
    }
    for file in sources().iter().filter(|file| file.module == "shard") {
        let own = folder_in_shard(file);
        let own = if own == "mod" { "turn" } else { own };
        let Some((_, allowed)) = SHARD_IMPORTS.iter().find(|(folder, _)| *folder == own) else {
            broken.push(format!("{}: {own} is not in SHARD_IMPORTS", file.path));
            continue;
        };
        for (number, line) in file.code() {
            for name in paths_behind(line, "crate::shard::") {
                // Names that begin with a capital letter belong to the shard itself.
                let other = if name.starts_with(char::is_uppercase) { "turn" } else { name };
                if other != own && !allowed.contains(&other) {
                    broken.push(format!(
                        "{}:{number}: {own} imports {other}; it may import {allowed:?} only",
                        file.path
                    ));
                }
            }
            let is_shard = own == "turn" || allowed.contains(&"turn");
            let is_whole = !is_shard && line.contains("crate::shard::{");
            let leaves = file.depth > 1
                && supers(line) > file.depth - 2 + usize::from(line.starts_with(' '));
            if is_whole || leaves {
                broken.push(format!("{}:{number}: name the folder behind crate::shard", file.path));
            }
        }
    }
    report("folders of src/core/shard import only what is below them", &broken);
}

/// The maximum number of consecutive `super`s.
fn supers(line: &str) -> usize {
    (1..).take_while(|count| line.contains(&"super::".repeat(*count))).count()
}
