//! The *lasting faults* that `--lasting` can turn on. Unlike crashes and pauses, they don't pass
//! within seconds, so the nodes must keep working in spite of them.

use std::fmt;
use std::str::FromStr;

const NAMES: [&str; 6] = ["links", "one-link", "clocks", "sectors", "writes", "removals"];

/// The kinds of lasting faults that are turned on in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lasting {
    /// Any set of links between nodes is down, also in one direction.
    pub links: bool,
    /// A single link between two nodes is down at a time.
    pub one_link: bool,
    /// A wall clock is days off.
    pub clocks: bool,
    /// A sector can't be read until it is written again.
    pub sectors: bool,
    /// A write is lost or misdirected, or a segment is an older copy.
    pub writes: bool,
    /// Topics have single replicas, and the nodes that are removed take long and restart.
    pub removals: bool,
}

impl Lasting {
    /// Whether links go down.
    pub fn cuts_links(self) -> bool {
        self.links || self.one_link
    }

    /// Whether any kind of lasting fault is on. In such a run, clients also change the settings of
    /// topics, and reuse the name of a deleted topic.
    pub fn is_on(self) -> bool {
        self != Lasting::default()
    }
}

impl FromStr for Lasting {
    type Err = String;

    fn from_str(list: &str) -> Result<Lasting, String> {
        if let Some(kind) = list.split(',').find(|kind| !NAMES.contains(kind)) {
            return Err(format!("'{kind}' is no lasting fault: choose from {}", NAMES.join(",")));
        }
        let [links, one_link, clocks, sectors, writes, removals] =
            NAMES.map(|name| list.split(',').any(|kind| kind == name));
        Ok(Lasting { links, one_link, clocks, sectors, writes, removals })
    }
}

impl fmt::Display for Lasting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds =
            [self.links, self.one_link, self.clocks, self.sectors, self.writes, self.removals]
                .into_iter()
                .zip(NAMES);
        let names = kinds.filter_map(|(is_on, name)| is_on.then_some(name));
        out.write_str(&Vec::from_iter(names).join(","))
    }
}
