//! Turns the picture into pixels. The font is part of the program, so none has to be installed.

use std::sync::Arc;

use epaint_default_fonts::UBUNTU_LIGHT;
use resvg::tiny_skia::{Pixmap, Transform};
use resvg::usvg::{Options, Tree};

use crate::error::Error;

/// Pixels for each point of the picture, which is as sharp as today's screens.
const PIXELS: f32 = 2.0;

/// Makes a PNG from a picture. Letters that our font doesn't have are taken from the system's
/// fonts, if there are any.
///
/// # Errors
/// The picture can't be drawn. That would be a bug in this program.
pub fn render(svg: &str) -> Result<Vec<u8>, Error> {
    let mut options = Options::default();
    let fonts = Arc::make_mut(&mut options.fontdb);
    fonts.load_font_data(UBUNTU_LIGHT.to_vec());
    let ours = fonts.faces().next().and_then(|face| face.families.first());
    let family = ours.map(|(name, _)| name.clone()).unwrap_or_default();
    if !svg.is_ascii() {
        fonts.load_system_fonts();
    }
    fonts.set_sans_serif_family(family);
    let tree = Tree::from_str(svg, &options).map_err(Error::drawing)?;
    let size = tree.size().to_int_size().scale_by(PIXELS);
    let size = size.ok_or_else(|| Error::drawing("it has no size"))?;
    let pixels = Pixmap::new(size.width(), size.height());
    let mut pixels = pixels.ok_or_else(|| Error::drawing("it is too large"))?;
    resvg::render(&tree, Transform::from_scale(PIXELS, PIXELS), &mut pixels.as_mut());
    pixels.encode_png().map_err(Error::drawing)
}
