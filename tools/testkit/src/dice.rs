//! Random numbers that decide what happens next in a test.

/// A sequence of random numbers from a seed.
pub struct Dice(pub u64);

impl Dice {
    /// Begins with a seed of this run, and prints it.
    pub fn of_this_run() -> Dice {
        let seed = u64::from(std::process::id());
        println!("seed {seed}");
        Dice(seed)
    }

    /// A number below `sides`.
    pub fn roll(&mut self, sides: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides
    }

    /// One of these, if there are any.
    pub fn of<'a>(&mut self, names: &[&'a str]) -> Option<&'a str> {
        (!names.is_empty()).then(|| names[self.roll(names.len())])
    }
}
