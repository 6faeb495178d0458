//! Draws lines over time as an SVG: plots one below the other, with axes, grid lines and a legend.

use crate::dev::svg;

const WIDTH: f64 = 900.0;
/// The height of one plot, with its title and its axis.
const HEIGHT: f64 = 260.0;
/// Space to the left, to the right, above and below the field with the lines.
const MARGINS: [f64; 4] = [70.0, 210.0, 34.0, 36.0];
const COLOURS: [&str; 6] = ["#1f5fa8", "#c8501e", "#2e8b57", "#7a3e9d", "#b8860b", "#555555"];
/// The approximate number of grid lines of an axis.
const GRID_LINES: f64 = 5.0;

/// One line of a plot.
pub struct Curve {
    pub name: &'static str,
    /// One value for each time. Values that are not finite are left out.
    pub values: Vec<f64>,
    pub dashed: bool,
}

pub struct Plot {
    pub title: &'static str,
    pub lines: Vec<Curve>,
}

/// Renders plots that share the same times, in seconds.
pub fn render(title: &str, times: &[f64], plots: &[Plot]) -> String {
    let mut elements = vec![svg::label((MARGINS[0], 20.0), "start", title)];
    for (i, plot) in plots.iter().enumerate() {
        draw_plot(&mut elements, 30.0 + HEIGHT * i as f64, times, plot);
    }
    svg::picture(WIDTH, HEIGHT * plots.len() as f64 + 30.0, &elements)
}

fn draw_plot(elements: &mut Vec<String>, top: f64, times: &[f64], plot: &Plot) {
    let [left, right, above, below] = MARGINS;
    let (width, height) = (WIDTH - left - right, HEIGHT - above - below);
    let highest = |values: &[f64]| values.iter().copied().filter(|v| v.is_finite()).fold(0.0, f64::max);
    let (end, highest) = (highest(times), plot.lines.iter().map(|line| highest(&line.values)).fold(0.0, f64::max));
    let (time_step, value_step) = (grid_step(end), grid_step(highest));
    // The vertical axis ends with a grid line, the horizontal one with the last time.
    let highest = value_step * (highest / value_step).ceil().max(1.0);
    let end = if end > 0.0 { end } else { 1.0 };
    let x = |time: f64| left + width * time / end;
    let y = |value: f64| top + above + height * (1.0 - value / highest);
    elements.push(svg::label((left, top + above - 10.0), "start", plot.title));
    for value in grid(value_step, highest) {
        elements.push(svg::grid_line((x(0.0), y(value)), (x(end), y(value))));
        elements.push(svg::label((left - 6.0, y(value) + 4.0), "end", &label(value, value_step)));
    }
    for time in grid(time_step, end) {
        elements.push(svg::grid_line((x(time), y(0.0)), (x(time), y(highest))));
        elements.push(svg::label((x(time), y(0.0) + 16.0), "middle", &format!("{} s", label(time, time_step))));
    }
    for (i, line) in plot.lines.iter().enumerate() {
        let colour = COLOURS[i % COLOURS.len()];
        let finite = times.iter().zip(&line.values).filter(|(_, value)| value.is_finite());
        elements.push(svg::polyline(finite.map(|(time, value)| (x(*time), y(*value))), colour, line.dashed));
        let from = WIDTH - right + 14.0;
        let at = top + above + 8.0 + 18.0 * i as f64;
        elements.push(svg::polyline([(from, at), (from + 24.0, at)], colour, line.dashed));
        elements.push(svg::label((from + 30.0, at + 4.0), "start", line.name));
    }
}

/// The distance between two grid lines: 1, 2 or 5 times a power of ten.
fn grid_step(highest: f64) -> f64 {
    let rough = if highest > 0.0 { highest / GRID_LINES } else { 1.0 };
    let power = 10_f64.powf(rough.log10().floor());
    [1.0, 2.0, 5.0].map(|n| n * power).into_iter().find(|step| *step >= rough).unwrap_or(10.0 * power)
}

/// The values at the grid lines.
fn grid(step: f64, highest: f64) -> impl Iterator<Item = f64> {
    (0..=(highest / step + 1e-6) as u32).map(move |n| f64::from(n) * step)
}

/// A value with as many decimals as the step needs.
fn label(value: f64, step: f64) -> String {
    let digits = (-step.log10().floor()).clamp(0.0, 9.0) as usize;
    format!("{value:.digits$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grid_lines_are_round_and_few() {
        for (highest, want) in [(0.0, 1.0), (1.0, 0.2), (5.0, 1.0), (7.0, 2.0), (191.0, 50.0), (0.013, 0.005)] {
            assert!((grid_step(highest) - want).abs() < want * 1e-9, "{highest}: {}", grid_step(highest));
        }
        let labels: Vec<String> = grid(0.5, 2.0).map(|v| label(v, 0.5)).collect();
        assert_eq!(labels, ["0.0", "0.5", "1.0", "1.5", "2.0"]);
        assert_eq!(label(150.0, 50.0), "150");
    }

    #[test]
    fn points_lie_where_their_values_are() {
        let line = |name, values: &[f64]| Curve { name, values: values.to_vec(), dashed: name == "b" };
        let plots = [
            Plot { title: "one & <two>", lines: vec![line("a", &[0.0, 5.0, f64::NAN, 10.0])] },
            Plot { title: "flat", lines: vec![line("b", &[0.0; 4])] },
        ];
        let svg = render("title", &[0.0, 1.0, 2.0, 4.0], &plots);
        // The field begins at 70 and is 620 wide; it is 190 high and ends at 30 + 34 + 190.
        assert!(svg.contains("points=\"70.0,254.0 225.0,159.0 690.0,64.0\""), "{svg}");
        assert!(svg.contains("points=\"70.0,514.0 225.0,514.0 380.0,514.0 690.0,514.0\""), "{svg}");
        assert!(svg.contains("one &amp; &lt;two>") && svg.matches("dasharray").count() == 2, "{svg}");
        // Every opened tag is closed.
        let count = |what: &str| svg.matches(what).count();
        assert_eq!((count("<svg"), count("<text")), (count("</svg>"), count("</text>")));
        assert!(!svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        render("nothing", &[], &plots);
    }
}
