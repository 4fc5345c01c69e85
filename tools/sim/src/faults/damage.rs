//! Bits that flip in dense files, sectors that become unreadable, and files that are lost.
//!
//! A committed record may be on just two nodes, in a journal or in a dense file. So a group's dense
//! files are only damaged while all its other members are intact. A single node has no other copy.
//! It must report the damage, and never serve it.

use crate::base::{Event, Fault, Lie};
use crate::disk::dense::Name;
use crate::machine::Host;
use crate::world::World;
use hutong_core::dense::block::SEAL_BYTES;
use hutong_core::dense::format::FOOTER_BYTES;
use hutong_core::dense::gather::LINE_BYTES;
use hutong_protocol::model::ids::RaftGroupId;

impl World {
    /// Damages a dense file, if there is one that may be damaged.
    pub fn damage_dense(&mut self) {
        self.after(self.plan.settling.damage_every, Event::Fault(Fault::Damage));
        let node = self.random_node();
        let names = self.hosts[node].disk.dense.files.keys().copied();
        let names: Vec<Name> = names.filter(|name| self.may_damage(node, name.0)).collect();
        if names.is_empty() {
            return;
        }
        let name = self.random.pick(&names);
        let bytes = self.choose_bytes(node, name);
        self.trace.event(self.now, &[74, node as u64, u64::from(name.1.0)], || {
            format!("node {node} group {}: dense file {} is damaged at {bytes:?}", name.0, name.1)
        });
        self.checker().hurt(node, name.0);
        if self.random.chance(15) {
            // A start sees other things than the running process: older files count again.
            self.crash_at(self.now, node);
        }
        let files = &mut self.hosts[node].disk.dense.files;
        let mut file = files.remove(&name).expect("it was listed");
        let Some(bytes) = bytes else { return self.report.dense.lost += 1 };
        for &byte in &bytes {
            file[byte as usize] ^= 1 << self.random.below(8);
        }
        files.insert(name, file);
        self.report.dense.rotten += 1;
        if self.plan.lasting.sectors && self.random.chance(75) {
            self.hosts[node].disk.dense.ruin(name, bytes[0]);
            self.report.lasting.sectors += 1;
        }
    }

    /// The bytes in which a bit flips. `None` if the whole file is lost.
    fn choose_bytes(&mut self, node: usize, name: Name) -> Option<Vec<u64>> {
        let directory = self.hosts[node].disk.dense.directory(name)?;
        let random = &mut self.random;
        let footer = FOOTER_BYTES as u64;
        let lines = directory.encode(name.0).len() as u64 / 2 - footer;
        let (_, block) = random.pick(&directory.blocks);
        let mut at = block.first_byte();
        let mut sealed = (block.stored().len() + SEAL_BYTES) as u64;
        if block.is_scattered() && random.chance(75) {
            // One of its runs is hit, and not their list.
            let line = at as usize + LINE_BYTES * random.below(block.runs().into()) as usize;
            let file = &self.hosts[node].disk.dense.files[&name];
            let words = file[line..].as_chunks().0;
            let [start, bytes] = [0, 1].map(|nth| u64::from(u32::from_le_bytes(words[nth])));
            // Earlier damage may have hit this line of the file's directory, so its numbers are
            // checked.
            if bytes >= 16 && start + bytes <= file.len() as u64 {
                at = start;
                sealed = bytes;
            }
        }
        let (end, size) = match random.below(10) {
            // The checksum of a batch doesn't cover its first 16 bytes.
            0..2 if block.bytes > 0 => return Some(vec![at + random.below(16)]),
            2..5 if block.bytes > 0 => return Some(vec![at + random.below(sealed)]),
            0..7 => (directory.file_bytes - 2 * footer, lines),
            7 => (directory.file_bytes, footer),
            _ => return None,
        };
        let copies: &[u64] = random.pick(&[&[1][..], &[2], &[1, 2]]);
        Some(copies.iter().map(|copy| end - copy * size + random.below(40)).collect())
    }

    fn may_damage(&self, node: usize, group: RaftGroupId) -> bool {
        // The effects of most planted bugs must not be confused with those of old disks.
        if !matches!(self.lie, Lie::Honest | Lie::PullsTooLittle) {
            return false;
        }
        let is_intact = |host: &Host| {
            // A node with a damaged journal may be unable to start, and then it gives nothing.
            host.rotten.is_empty()
                && !host.disk.dense.damaged.contains(&group)
                && !(host.disk.is_discarded(group) && host.disk.has_group(group))
                && host.held(group).is_none_or(|group| !group.is_installing())
        };
        let mut others = self.hosts.iter().enumerate().filter(|(other, _)| *other != node);
        !self.is_cluster()
            || self.copies_at_rest(group) > 2 && others.all(|(_, other)| is_intact(other))
    }
}
