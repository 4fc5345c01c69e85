//! A vandal: sends frames of random bytes.

use crate::base::MS;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::world::World;

/// A vandal.
#[derive(Debug)]
pub struct Vandal;

impl Behaviour for Vandal {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let place = world.random_place();
        if let Some(id) = link.connect(world, place) {
            world.connections.get_mut(&id).expect("it is open").vandal = true;
            let length = world.random.between(1, 300);
            let mut frame = (length as i32).to_be_bytes().to_vec();
            let key = world.random.below(80) as u8;
            let version = world.random.below(14) as u8;
            let rubbish = (4..length).map(|_| world.random.next() as u8);
            frame.extend([0, key, 0, version].into_iter().chain(rubbish).take(length as usize));
            frame.resize(4 + length as usize, 0);
            world.send(id, 0, frame.into());
        }
        Ok(Some(world.random.around(300 * MS)))
    }
}
