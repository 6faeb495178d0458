//! The parts that the charts of `bench` and `torture` share.

use plotters::coord::Shift;
use plotters::prelude::*;
use std::io;

pub type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
pub type Drawn = Result<(), DrawingAreaErrorKind<io::Error>>;

pub const FONT: (&str, u32) = ("sans-serif", 15);
pub const BLUE: RGBColor = RGBColor(0x1f, 0x5f, 0xa8);
pub const ORANGE: RGBColor = RGBColor(0xc8, 0x50, 0x1e);
pub const GREEN: RGBColor = RGBColor(0x2e, 0x8b, 0x57);
pub const PURPLE: RGBColor = RGBColor(0x7a, 0x3e, 0x9d);
pub const GOLD: RGBColor = RGBColor(0xb8, 0x86, 0x0b);
pub const GREY: RGBColor = RGBColor(0x77, 0x77, 0x77);

/// A picture on white, with a title above what `draw` adds.
pub fn picture(title: &str, size: (u32, u32), draw: impl FnOnce(Area<'_>) -> Drawn) -> io::Result<String> {
    let mut svg = String::new();
    let whole = SVGBackend::with_string(&mut svg, size).into_drawing_area();
    let drawn = whole.fill(&WHITE).and_then(|()| draw(whole.titled(title, (FONT.0, 19))?));
    drawn.and_then(|()| whole.present()).map_err(io::Error::other)?;
    drop(whole);
    Ok(svg)
}
