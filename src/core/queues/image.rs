//! A queue's *state snapshot*, which a mirror copies to another cluster. It only names offsets and
//! times, so it fits a copy of the partition without translation.
//!
//! The bytes in [`Image::lanes`] are the number of priority levels as a u8, and then the edits that
//! lead to their state.

use super::record::{Copied, put_edits, read_edits};
use super::store::{Queue, StoredLane};
use hutong_protocol::kafka::mirror_fields::{Image, fingerprint};
use hutong_protocol::limits::QUEUE_IMAGE_BYTES_MAX;
use hutong_protocol::model::codec::Reader;

/// The highest value of the setting `hutong.priorities`.
const LANES_MAX: u8 = 4;
/// An imported delayed range must have fewer records and bytes than this, so that sums of them
/// don't overflow.
const STRETCH_MAX: u32 = 1 << 30;

impl Queue {
    /// The queue's state for a mirror. It leaves out what only matters in this cluster, such as the
    /// number that tells the queue's resets apart.
    pub(crate) fn image(&self) -> Image {
        let start = self.start();
        let seen = self.lanes.iter().map(|lane| lane.next).fold(start, i64::max);
        if seen == start {
            return Image::at(start);
        }
        let mut lanes = vec![self.lanes.len() as u8];
        put_edits(&mut lanes, &self.edits());
        let print = fingerprint(&lanes) | 1 << 63;
        if lanes.len() > QUEUE_IMAGE_BYTES_MAX {
            lanes = Vec::new();
        }
        let finished = (seen - start - self.listed()).max(0);
        Image { seen, finished, print, lanes, ..Image::at(start) }
    }

    /// Builds a queue from the state snapshot that a mirror has sent. `None` if the snapshot is
    /// malformed, or names offsets after the partition's `end`.
    pub(crate) fn of_image(image: &Image, number: u64, priorities: u8, end: i64) -> Option<Queue> {
        let mut queue = Queue::new(number, priorities, image.start);
        if let [lanes, edits @ ..] = &image.lanes[..] {
            queue = (1..=LANES_MAX).contains(lanes).then(|| Queue::new(number, *lanes, 0))?;
            let edits = read_edits(&mut Reader::new(edits)).ok()?;
            edits.into_iter().try_for_each(|edit| queue.edit(edit)).ok()?;
        }
        // A valid snapshot has no count of dead records, and a cluster below feature level 6 must
        // not store one.
        queue.dead = 0;
        queue.copied = Some(Copied { print: image.print, number, has_run: false });
        queue.lanes.iter().all(|lane| is_sound(lane, end)).then_some(queue)
    }
}

fn is_sound(lane: &StoredLane, end: i64) -> bool {
    let stretched = lane.stretches.iter().try_fold(0, |from, (start, stretch)| {
        ((from..stretch.end).contains(start) && stretch.count.max(stretch.bytes) < STRETCH_MAX)
            .then_some(stretch.end)
    });
    lane.next <= end
        && stretched.is_some_and(|until| until <= lane.next)
        && lane.spans.iter().all(|(offsets, _)| offsets.end <= lane.next)
}

#[cfg(test)]
mod tests {
    use super::super::record::{Edit, Span, Stretch};
    use super::*;

    #[test]
    fn only_an_image_that_fits_its_partition_becomes_a_queue() {
        let span = |offsets| Edit::Span(offsets, Some(Span::Open { deliveries: 2, due: 7 }));
        let stretch = |start, end, bytes| {
            Edit::Stretch(start, Some(Stretch { end, floor: 1, wake: 2, count: 1, bytes }))
        };
        let mut good = Queue::new(1, 2, 20);
        good.edit((0, span(3..5))).and(good.edit((1, stretch(4, 9, 1)))).unwrap();
        let image = good.image();
        assert_eq!((image.start, image.seen, image.finished), (3, 20, 14));
        assert_eq!(Queue::of_image(&image, 9, 1, 20).unwrap().lanes, good.lanes);
        let stretches = [stretch(8, 12, 1), stretch(12, 12, 1), stretch(12, 13, u32::MAX)];
        for edit in [Edit::Next(21), span(19..21), stretch(12, 21, 1)].into_iter().chain(stretches)
        {
            let mut bad = good.clone();
            bad.edit((1, edit)).unwrap();
            assert_eq!(Queue::of_image(&bad.image(), 9, 1, 20), None);
        }
    }
}
