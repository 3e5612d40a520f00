//! Maps values to pixels, and chooses and draws round tick marks.

use super::{CENTRED, GRID, RIGHT_ALIGNED, path, text};

/// A linear axis has at most this many intervals.
const MAX_INTERVALS: f64 = 10.0;

pub struct Axis {
    /// In ascending order. The first and the last are the ends of the axis.
    pub ticks: Vec<f64>,
    logarithmic: bool,
    /// The positions of the first and the last tick.
    pub pixels: (f64, f64),
}

impl Axis {
    /// Covers 0 to `highest`, which must be positive, in steps of 1, 2 or 5 times a power of ten.
    pub fn linear(highest: f64, pixels: (f64, f64)) -> Axis {
        let power = 10f64.powf((highest / MAX_INTERVALS).log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps.find(|step| highest / step <= MAX_INTERVALS).unwrap_or(10.0 * power);
        let ticks = (0..=(highest / step).ceil() as u32).map(|tick| f64::from(tick) * step).collect();
        Axis { ticks, logarithmic: false, pixels }
    }

    pub fn percent(pixels: (f64, f64)) -> Axis {
        Axis { ticks: vec![0.0, 25.0, 50.0, 75.0, 100.0], logarithmic: false, pixels }
    }

    /// Covers the values with whole powers of ten, from 1 at the lowest.
    pub fn logarithmic(values: impl Iterator<Item = f64>, pixels: (f64, f64)) -> Axis {
        let exponents: Vec<i32> = values.map(|value| value.max(1.0).log10().floor() as i32).collect();
        let (low, high) = (exponents.iter().min().unwrap_or(&0), exponents.iter().max().unwrap_or(&0));
        let ticks = (*low..=high + 1).map(|exponent| 10f64.powi(exponent)).collect();
        Axis { ticks, logarithmic: true, pixels }
    }

    pub fn position(&self, value: f64) -> f64 {
        let scaled = |value: f64| if self.logarithmic { value.max(1.0).log10() } else { value };
        let (low, high) = (scaled(self.ticks[0]), scaled(self.ticks[self.ticks.len() - 1]));
        self.pixels.0 + (self.pixels.1 - self.pixels.0) * (scaled(value) - low) / (high - low)
    }

    /// Draws a label below `bottom` for each tick.
    pub fn draw_horizontal(&self, bottom: f64, label: impl Fn(f64) -> String) -> String {
        let draw = |&tick: &f64| text(self.position(tick), bottom + 18.0, CENTRED, &label(tick));
        self.ticks.iter().map(draw).collect()
    }

    /// Draws a label and a grid line for each tick.
    pub fn draw_vertical(&self, (left, right): (f64, f64), label: impl Fn(f64) -> String) -> String {
        let draw = |&tick: &f64| {
            let y = self.position(tick);
            let label = text(left - 8.0, y + 4.0, RIGHT_ALIGNED, &label(tick));
            path(&format!("M{left} {y:.1}H{right}"), GRID, "") + &label
        };
        self.ticks.iter().map(draw).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linear_axis_ends_at_a_round_number() {
        let axis = Axis::linear(11.0, (100.0, 700.0));
        assert_eq!(axis.ticks, [0.0, 2.0, 4.0, 6.0, 8.0, 10.0, 12.0]);
        assert_eq!(axis.position(3.0), 250.0);
    }

    #[test]
    fn a_logarithmic_axis_covers_whole_decades() {
        let axis = Axis::logarithmic([12.0, 700.0].into_iter(), (200.0, 0.0));
        assert_eq!(axis.ticks, [10.0, 100.0, 1000.0]);
        assert_eq!(axis.position(100.0), 100.0);
        assert_eq!(Axis::logarithmic(std::iter::empty(), (200.0, 0.0)).ticks, [1.0, 10.0]);
    }
}
