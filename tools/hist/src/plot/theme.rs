//! The colours of the picture, and what `plotters` doesn't write into an SVG: the dark theme and a
//! description.
//!
//! The picture is always drawn in the light colours. A style sheet replaces each by its dark twin,
//! either always or if the reader's settings ask for it.

use plotters::style::RGBColor;

use crate::args::Theme;

/// A colour as `0xRRGGBB`, in the light theme and in the dark one. No two have the same light one.
#[derive(Clone, Copy)]
pub struct Ink(u32, u32);

pub const BACKGROUND: Ink = Ink(0xffffff, 0x0d1117);
pub const TEXT: Ink = Ink(0x1c2128, 0xe6edf3);
pub const FAINT: Ink = Ink(0x59636e, 0x9aa4af);
pub const GRID: Ink = Ink(0xe7eaee, 0x20262e);
/// The runs' colours follow the palette of Okabe and Ito, which colour-blind people can tell apart.
/// Its yellow and sky blue are too pale on white, and its blue and black are too dark on black.
pub const RUNS: [Ink; 8] = [
    Ink(0x0072b2, 0x56b4e9),
    Ink(0xd55e00, 0xff9248),
    Ink(0x009e73, 0x2ec79b),
    Ink(0xaa4499, 0xe08ac4),
    Ink(0xb8860b, 0xf0d442),
    Ink(0x56b4e9, 0x8f9dff),
    Ink(0x7a4b2a, 0xc9a27e),
    Ink(0x333333, 0xe6e6e6),
];

/// Thin lines of runs are dashed. `plotters` would write each dash as a line of its own.
const LINES: &str = "polyline{stroke-linejoin:round}\n\
                     polyline[stroke-width='1']{stroke-dasharray:5 4}\n";

impl Ink {
    pub fn light(self) -> RGBColor {
        let [_, red, green, blue] = self.0.to_be_bytes();
        RGBColor(red, green, blue)
    }
}

/// Completes the SVG that `plotters` wrote. `description` is read aloud to people who can't see it.
pub fn apply(svg: &str, theme: Theme, title: &str, description: &str) -> String {
    let mut twins = String::new();
    for Ink(light, dark) in [BACKGROUND, TEXT, FAINT, GRID].into_iter().chain(RUNS) {
        for paint in ["fill", "stroke"] {
            twins += &format!("[{paint}='#{light:06X}']{{{paint}:#{dark:06x}}}\n");
        }
    }
    let dark = match theme {
        Theme::Light => String::new(),
        Theme::Dark => twins,
        Theme::Auto => format!("@media (prefers-color-scheme: dark){{\n{twins}}}\n"),
    };
    let [title, description] = [title, description]
        .map(|text| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"));
    let head = format!(
        " role=\"img\" aria-labelledby=\"title desc\">\n<title id=\"title\">{title}</title>\n\
         <desc id=\"desc\">{description}</desc>\n<style>\n{LINES}{dark}</style>"
    );
    // XML can't hold these characters, and `plotters` lets them pass.
    let is_illegal = |c| matches!(c, '\0'..' ' | '\u{fffe}' | '\u{ffff}') && !"\t\n\r".contains(c);
    svg.replacen('>', &head, 1).replace(is_illegal, "\u{fffd}")
}
