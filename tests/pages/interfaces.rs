//! Each command and each HTTP route has a row in `benches/interfaces/`, or `docs/dev/tools.md` says
//! why it has none.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::reference::all_commands;

/// Where the routes stand: a file, a pattern for a route in it, and the route's name in the bench.
const ROUTES: [(&str, &str, &str); 7] = [
    ("src/http/ui/api/mod.rs", r#""(/api/[^"]+)" =>"#, "GET page$1"),
    (
        "src/http/ui/api/changes.rs",
        r#""([a-z-]+)" =>[ \n{]*\([a-z_:]+,"#,
        "POST page/api/change/$1",
    ),
    ("src/http/ui/site.rs", r#"\("([A-Z]+)", "(/[^"]*)""#, "$1 page$2"),
    ("src/http/ui/site.rs", r#": &str = "(/[^"]*)""#, "GET page$1"),
    ("src/node/metrics/mod.rs", r#""(/[^"]*)" =>"#, "GET metrics$1"),
    ("src/http/records/site.rs", r#"\("([A-Z]+)", "(/[^"]*)""#, "$1 rest$2"),
    ("src/http/registry/api/routes.rs", r#"\("([A-Z]+)", "(/[^"]*)""#, "$1 registry$2"),
];

#[test]
fn each_command_and_each_route_has_a_row_in_the_bench() {
    let mut all = Vec::from_iter(all_commands().into_iter().map(|(words, _)| words));
    for (file, pattern, name) in ROUTES {
        let routes = found(&read(file), pattern, name);
        assert!(!routes.is_empty(), "{file} has no route like {pattern}: adapt this test");
        all.extend(routes);
    }
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/interfaces"));
    let files = files.unwrap().map(|file| file.unwrap().path());
    let scripts = files.filter(|path| path.extension().is_some_and(|ending| ending == "py"));
    let bench = String::from_iter(scripts.map(|path| fs::read_to_string(path).unwrap()));
    let row = r#"(?:bench\.(?:row|route|call)|time_route)\([ \n]*"([^"]+)""#;
    let rows = found(&bench, row, "$1 ");
    let excused = found(&read("docs/dev/tools.md"), r"(?m)^- `([^`]+)` has no row", "$1");
    let has_row = |name: &String| rows.iter().any(|row| row.starts_with(&format!("{name} ")));
    let missing = BTreeSet::from_iter(all.into_iter().filter(|name| !has_row(name)));
    assert_eq!(missing, excused, "left: without a row in benches/interfaces/; right: excused");
}

/// The `name` of each match of a pattern. `$1` in it stands for the match's first group.
fn found(text: &str, pattern: &str, name: &str) -> BTreeSet<String> {
    let expanded = |groups: regex::Captures<'_>| {
        let mut expanded = String::new();
        groups.expand(name, &mut expanded);
        expanded
    };
    Regex::new(pattern).unwrap().captures_iter(text).map(expanded).collect()
}

fn read(path: &str) -> String {
    let whole = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(whole).unwrap_or_else(|error| panic!("{path}: {error}"))
}
