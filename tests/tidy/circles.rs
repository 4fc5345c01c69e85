//! Finds the files of a crate that import each other in a circle. Tests don't count.

use std::collections::{BTreeMap, BTreeSet};

use super::{files, read};

/// The names from the root of a crate to an item.
type Names = Vec<String>;

/// All circles of the crate with this `lib.rs`, each as the paths of its files.
pub fn of_crate(lib: &str) -> BTreeSet<Vec<String>> {
    let folder = lib.trim_end_matches("lib.rs");
    let mut modules = BTreeMap::new();
    for path in files(folder, ".rs").into_iter().filter(|path| !path.contains("test")) {
        let names = path[folder.len()..].trim_end_matches(".rs").split('/');
        let names = names.filter(|name| !matches!(*name, "mod" | "lib"));
        modules.insert(names.map(String::from).collect::<Names>(), path);
    }
    let file_of = |item: Names| (0..=item.len()).rev().find_map(|n| modules.get(&item[..n]));
    let imports: BTreeMap<&String, BTreeSet<&String>> = modules
        .iter()
        .map(|(own, path)| (path, imported(own, path).into_iter().filter_map(file_of).collect()))
        .collect();
    let reach = |from| {
        let mut reached = BTreeSet::new();
        let mut next = vec![from];
        while let Some(file) = next.pop() {
            next.extend(imports[file].iter().filter(|it| reached.insert(**it)));
        }
        (from, reached)
    };
    let reached: BTreeMap<&String, _> = imports.keys().copied().map(reach).collect();
    let circle = |(file, others): (&&String, &BTreeSet<&String>)| {
        others.iter().filter(|it| reached[*it].contains(file)).map(|it| it.to_string()).collect()
    };
    reached.iter().map(circle).collect()
}

/// The items that the file of the module `own` names in its `use` statements.
pub fn imported(own: &Names, path: &str) -> Vec<Names> {
    let text = read(path).replace("\npub use ", "\nuse ");
    let mut items = Vec::new();
    for statement in text.split("\nuse ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let (front, leaves) = statement.split_once('{').unwrap_or(("", statement));
        for leaf in leaves.split([',', '}']).filter_map(|leaf| leaf.split_whitespace().next()) {
            let mut item = own.clone();
            for name in format!("{front}{leaf}").split("::") {
                match name {
                    "crate" => item.clear(),
                    "super" => drop(item.pop()),
                    "self" => {}
                    name => item.push(name.to_string()),
                }
            }
            items.push(item);
        }
    }
    items
}
