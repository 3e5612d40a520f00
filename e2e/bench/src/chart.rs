//! Writes the SVG elements of all benchmark charts. Positions are in pixels, and a `style` is a list of SVG attributes.

mod axis;

use sluice_crds::printable;

pub use axis::Axis;

pub const BLUE: &str = "#2f6fb0";
pub const GREY: &str = "#a3a9b1";
pub const TARGET: &str = "#b3261e";
pub const GRID: &str = "#e1e4e8";

pub const BOLD: &str = r#"font-weight="bold""#;
pub const MUTED: &str = r##"fill="#5f6670""##;
pub const CENTRED: &str = r#"text-anchor="middle""#;
pub const RIGHT_ALIGNED: &str = r#"text-anchor="end""#;
pub const THICK: &str = r#"stroke-width="2""#;

pub fn document(title: &str, width: f64, height: f64, body: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n<title>{}</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{body}</svg>\n",
        escape(title)
    )
}

pub fn text(x: f64, y: f64, style: &str, content: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{}</text>\n", escape(content))
}

pub fn text_with_remark(x: f64, y: f64, content: &str, remark: &str) -> String {
    let remark = format!("<tspan dx=\"8\" {MUTED} font-size=\"11\">{}</tspan>", escape(remark));
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\">{}{remark}</text>\n", escape(content))
}

pub fn rectangle((left, right): (f64, f64), (bottom, top): (f64, f64), colour: &str, style: &str) -> String {
    format!("<path d=\"M{left:.1} {top:.1}H{right:.1}V{bottom:.1}H{left:.1}z\" fill=\"{colour}\" {style}/>\n")
}

pub fn dot((x, y): (f64, f64), colour: &str) -> String {
    format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2.6\" fill=\"{colour}\"/>\n")
}

pub fn path(commands: &str, colour: &str, style: &str) -> String {
    format!("<path d=\"{commands}\" fill=\"none\" stroke=\"{colour}\" {style}/>\n")
}

/// Connects the points, and leaves a gap at each `None`.
pub fn line(points: impl Iterator<Item = Option<(f64, f64)>>, colour: &str, style: &str) -> String {
    let (mut commands, mut command) = (String::new(), 'M');
    for point in points {
        commands.extend(point.map(|(x, y)| format!("{command}{x:.1} {y:.1}")));
        command = if point.is_some() { 'L' } else { 'M' };
    }
    path(&commands, colour, style)
}

fn escape(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
