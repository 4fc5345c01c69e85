//! Draws a frame in the terminal over the last one, and cuts it to the terminal's size.

use nix::libc;

/// The text with control sequences that make the terminal show it in place of the last frame.
pub fn frame(text: &str) -> String {
    let (rows, columns) = size();
    let lines: Vec<&str> = text.lines().collect();
    let mut frame = "\x1b[H".to_string();
    let room = rows.saturating_sub(1);
    let shown = if lines.len() > room { &lines[..room.saturating_sub(1)] } else { &lines[..] };
    for line in shown {
        frame.extend(line.chars().take(columns));
        // Clears what the last frame left in this line.
        frame.push_str("\x1b[K\n");
    }
    if shown.len() < lines.len() {
        frame.push_str(&format!("... {} more lines\x1b[K\n", lines.len() - shown.len()));
    }
    frame.push_str("\x1b[J");
    frame
}

/// The rows and columns of the terminal that standard output goes to.
fn size() -> (usize, usize) {
    // SAFETY: all zeros is a valid value, and the kernel fills in what we own.
    let (answer, size) = unsafe {
        let mut size: libc::winsize = std::mem::zeroed();
        let answer = libc::ioctl(libc::STDOUT_FILENO, libc::TIOCGWINSZ, &raw mut size);
        (answer, size)
    };
    if answer != 0 || size.ws_row == 0 || size.ws_col == 0 {
        return (24, 80);
    }
    (usize::from(size.ws_row), usize::from(size.ws_col))
}
