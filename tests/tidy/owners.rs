//! The rules between the owners of a shard's state: who sees the whole shard, and which other
//! owners each one may change.

use std::collections::{BTreeMap, BTreeSet};

use super::circles::imported;
use super::{Source, folder_in_shard, paths_behind, read, report, sources};

/// An owner of a part of the shard's state.
struct Owner {
    /// Its struct, which is a field of `Shard`.
    name: &'static str,
    /// The folders with its code. The first one has the struct.
    folders: &'static [&'static str],
    /// The other owners that its code may borrow mutably, as a whole or in part.
    may_change: &'static [&'static str],
}

/// `docs/ARCHITECTURE.md` has the same table.
const OWNERS: &[Owner] = &[
    Owner { name: "Peers", folders: &["peers"], may_change: &[] },
    Owner { name: "RaftGroups", folders: &["replication", "log"], may_change: &["Peers"] },
    Owner { name: "Cluster", folders: &["cluster"], may_change: &["Peers", "RaftGroups"] },
    Owner {
        name: "Storage",
        folders: &["storage", "repair"],
        may_change: &["Peers", "RaftGroups"],
    },
    Owner {
        name: "ControlPlane",
        folders: &["control"],
        may_change: &["Peers", "RaftGroups", "Cluster"],
    },
    Owner { name: "Clients", folders: &["clients"], may_change: &["Peers"] },
    Owner {
        name: "Apis",
        folders: &["api", "read"],
        may_change: &["Peers", "RaftGroups", "Cluster", "Storage", "Clients"],
    },
];

/// The parts of `src/core/shard` that see the whole shard.
const WHOLE: &[&str] = &["mod", "turn", "report"];

/// The parts that hold no state of an owner: shared types, and code that runs before a group does.
const STATELESS: &[&str] = &["boundary", "counters", "start", "restore"];

#[test]
fn only_the_turn_and_the_reports_see_the_whole_shard() {
    let mut broken = Vec::new();
    for file in shard_files().iter().filter(|file| !WHOLE.contains(&folder_in_shard(file))) {
        // A variant of an enum may be called `Shard`, too. But the type can't be used without a
        // path to it.
        let is_imported = imports(file).iter().any(|item| item[..] == ["shard", "Shard"]);
        let has_path = |line| {
            ["shard::", "super::"].iter().any(|to| paths_behind(line, to).any(|it| it == "Shard"))
        };
        if is_imported || file.code().any(|(_, line)| has_path(line)) {
            broken.push(format!("{}: borrow the parts that it needs instead", file.path));
        }
    }
    report("only mod.rs, turn/ and report/ name `Shard`", &broken);
}

#[test]
fn owners_change_only_what_the_table_allows() {
    let files = shard_files();
    let mut broken = Vec::new();
    let mut used = BTreeSet::new();
    let parts = parts_of_owners(&files);
    for file in &files {
        let folder = folder_in_shard(file);
        let Some(own) = owner_of(folder) else {
            if !WHOLE.contains(&folder) && !STATELESS.contains(&folder) {
                broken.push(format!("{}: {folder} has no owner in OWNERS", file.path));
            }
            continue;
        };
        let imports = imports(file);
        for (number, line) in file.code().take_while(|(_, line)| *line != "#[cfg(test)]") {
            for item in borrowed_mutably(line, &imports) {
                let (Some(folder), Some(name)) = (item.get(1), item.last()) else { continue };
                let Some(defining) = owner_of(folder).filter(|_| item[0] == "shard") else {
                    continue;
                };
                let other = parts.get(name).copied().unwrap_or(defining.name);
                used.insert((own.name, other));
                if other != own.name && !own.may_change.contains(&other) {
                    broken.push(format!(
                        "{}:{number}: {} borrows `{name}` of {other}; it may change {:?} only",
                        file.path, own.name, own.may_change
                    ));
                }
            }
        }
    }
    for Owner { name, may_change, .. } in OWNERS {
        let unused = may_change.iter().filter(|other| !used.contains(&(*name, **other)));
        broken.extend(unused.map(|other| format!("OWNERS: {name} doesn't change {other}")));
    }
    report("an owner returns to the turn what it wants of an owner it may not change", &broken);
}

#[test]
fn the_code_map_has_the_table_of_owners() {
    let map = read("docs/ARCHITECTURE.md");
    let mut broken = Vec::new();
    for Owner { name, folders, may_change } in OWNERS {
        let folders = Vec::from_iter(folders.iter().map(|folder| format!("`{folder}/`")));
        let others = Vec::from_iter(may_change.iter().map(|other| format!("`{other}`")));
        let others = if others.is_empty() { "nothing".into() } else { others.join(", ") };
        let front = format!("| `{name}` | {} |", folders.join(", "));
        let end = format!("| {others} |");
        if !map.lines().any(|line| line.starts_with(&front) && line.ends_with(&end)) {
            broken.push(format!("no row reads: {front} ... {end}"));
        }
    }
    report("docs/ARCHITECTURE.md says what each owner may change", &broken);
}

fn shard_files() -> Vec<Source> {
    sources().into_iter().filter(|file| file.module == "shard").collect()
}

fn owner_of(folder: &str) -> Option<&'static Owner> {
    OWNERS.iter().find(|owner| owner.folders.contains(&folder))
}

/// The items that a file imports, each as its names from the root of the core.
fn imports(file: &Source) -> Vec<Vec<String>> {
    let names = file.path["src/core/".len()..].trim_end_matches(".rs").split('/');
    imported(&names.filter(|name| *name != "mod").map(String::from).collect(), &file.path)
}

/// The owner of each type that is a field of an owner. That may differ from the owner of the type's
/// folder: the read barrier is defined in `log/`, and belongs to the storage.
fn parts_of_owners(files: &[Source]) -> BTreeMap<String, &'static str> {
    let mut parts = BTreeMap::new();
    for Owner { name, folders, .. } in OWNERS {
        let start = format!(" struct {name} {{\n");
        let own = files.iter().filter(|file| folder_in_shard(file) == folders[0]);
        let body = own.into_iter().find_map(|file| file.text.split(&start).nth(1));
        let body = body.unwrap_or_else(|| panic!("{} has no struct {name}", folders[0]));
        let fields = body.lines().take_while(|line| *line != "}");
        let types =
            fields.filter(|line| !line.contains("//")).flat_map(|it| paths_behind(it, ": "));
        parts.extend(types.map(|part| (part.to_string(), *name)));
    }
    parts
}

/// The types behind each `&mut` and `&'a mut` of a line, as their names from the root of the core.
fn borrowed_mutably(line: &str, imports: &[Vec<String>]) -> Vec<Vec<String>> {
    let resolve = |rest: &str| {
        let rest = rest.trim_start_matches('[');
        let path = rest.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').next()?;
        let mut names = path.split("::").map(String::from);
        let front = match names.next()? {
            first if first == "crate" => Vec::new(),
            first => imports.iter().find(|item| item.last() == Some(&first))?.clone(),
        };
        let item = Vec::from_iter(front.into_iter().chain(names));
        item.last()?.starts_with(char::is_uppercase).then_some(item)
    };
    line.split("mut ").skip(1).filter_map(resolve).collect()
}
