//! Chooses the ticks and units of the axes, where those of `plotters` don't fit.

/// The ticks of a logarithmic axis that has room for these latencies, from end to end. They are at
/// 1, 2 and 5, or only at powers of ten if that would be too many. The lowest possible is 1 ns.
pub fn latencies(least_ns: f64, most_ns: f64) -> Vec<f64> {
    let around = |steps: &[f64]| {
        let all = (0..33).flat_map(|power| steps.iter().map(move |step| step * 10f64.powi(power)));
        let all: Vec<f64> = all.collect();
        let from = all.iter().rposition(|step| *step <= least_ns).unwrap_or(0);
        let to = all.iter().position(|step| *step >= most_ns).unwrap_or(all.len() - 1);
        // An axis has at least four ticks.
        let from = if to - from < 3 { from.saturating_sub(1) } else { from };
        all[from..=to.max(from + 3)].to_vec()
    };
    Some(around(&[1.0, 2.0, 5.0])).filter(|ticks| ticks.len() <= 10).unwrap_or(around(&[1.0]))
}

/// The ticks of the percentile axis up to `end`. A quantile is at 1 / (1 - quantile).
pub fn percentiles(end: f64) -> Vec<f64> {
    let powers = (1..).map(|power| 10f64.powi(power));
    [1.0, 2.0].into_iter().chain(powers).take_while(|at| *at <= end).collect()
}

/// The label of a tick of [`percentiles`].
pub fn percent(at: f64) -> String {
    format!("{:.*} %", (at.log10() - 2.0).round() as usize, 100.0 - 100.0 / at)
}

/// The unit for an axis of this many seconds, and how many seconds the unit has.
pub fn time_unit(seconds: f64) -> (&'static str, f64) {
    let mut units = [("d", 86_400.0), ("h", 3600.0), ("min", 60.0)].into_iter();
    units.find(|(_, unit)| seconds >= 5.0 * unit).unwrap_or(("s", 1.0))
}

#[cfg(test)]
mod tests {
    use plotters::coord::ranged1d::Ranged;
    use plotters::coord::types::RangedCoordf64;

    use super::*;

    #[test]
    fn latencies_end_on_ticks() {
        assert_eq!(latencies(23_000.0, 4_100_000.0), [2e4, 5e4, 1e5, 2e5, 5e5, 1e6, 2e6, 5e6]);
        // With many powers of ten, only these have ticks.
        assert_eq!(latencies(0.0, 1e9).len(), 10);
    }

    #[test]
    fn one_latency_has_an_axis_around_it() {
        for ns in [0.0, 1.0, 1e6, 3e6, 18e18, 18e27] {
            let ticks = latencies(ns, ns);
            assert!(ticks.len() >= 4 && (ticks[0]..=ticks[3]).contains(&ns.max(1.0)), "{ns}");
        }
    }

    #[test]
    fn percentiles_have_a_nine_for_each_power() {
        let labels = |end| percentiles(end).into_iter().map(percent).collect::<Vec<_>>();
        assert_eq!(labels(1.0), ["0 %"]);
        assert_eq!(labels(16_000.0), ["0 %", "50 %", "90 %", "99 %", "99.9 %", "99.99 %"]);
    }

    #[test]
    fn times_have_round_steps() {
        let cases = [
            (0.5, "0.05 s"),
            (8.0, "1 s"),
            (20.0, "2 s"),
            (100.0, "10 s"),
            (130.0, "20 s"),
            (600.0, "1 min"),
            (7_200.0, "20 min"),
            (86_400.0, "5 h"),
            (2_000_000.0, "5 d"),
        ];
        for (end, second) in cases {
            let (unit, seconds) = time_unit(end);
            let ticks = RangedCoordf64::from(0.0..end / seconds).key_points(11);
            assert_eq!(format!("{} {unit}", ticks[1] as f32), second, "{end}");
        }
    }
}
