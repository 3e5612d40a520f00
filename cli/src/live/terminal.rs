//! Shows the view on the terminal's alternate screen, or as a plain report.

mod keys;
mod screen;
mod sections;
mod signals;
mod text;

use std::io::{self, Read, Write};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::Print;
use crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{execute, queue};
use futures::StreamExt;
use tokio::sync::{mpsc, watch};

use super::view::View;
use keys::Key;
use screen::Screen;

/// The size of a terminal that does not report one.
const DEFAULT_COLUMNS: u16 = 80;
const DEFAULT_ROWS: u16 = 24;

/// Returns every section as text, without a limit on the width.
pub fn report(view: &View) -> String {
    screen::report(view).iter().map(|line| line.render(usize::MAX)).collect::<Vec<_>>().join("\n")
}

/// Runs until the user quits or a signal ends the program. It restores the terminal in both cases.
pub async fn run(mut views: watch::Receiver<View>) -> anyhow::Result<()> {
    let mut signals = signals::listen()?;
    let _full_screen = FullScreen::enter()?;
    let mut keys = read_keys();
    let mut screen = Screen::default();
    let mut view = View::default();
    loop {
        if !screen.is_paused {
            view = views.borrow().clone();
        }
        draw(&mut screen, &view)?;
        tokio::select! {
            changed = views.changed() => changed?,
            key = keys.recv() => match key {
                None | Some(Key::Quit) => return Ok(()),
                Some(key) => screen.press(key),
            },
            Some(flow) = signals.next() => if flow.is_break() {
                return Ok(());
            },
        }
    }
}

fn draw(screen: &mut Screen, view: &View) -> io::Result<()> {
    let (width, height) = match terminal::size() {
        Ok((width, height)) if width > 0 && height > 0 => (width, height),
        _ => (DEFAULT_COLUMNS, DEFAULT_ROWS),
    };
    let mut frame = Vec::new();
    for (row, line) in (0..height).zip(screen.lay_out(view, width.into(), height.into())) {
        queue!(frame, MoveTo(0, row), Clear(ClearType::CurrentLine), Print(line.render(width.into())))?;
    }
    // One write for the whole frame avoids flicker.
    let mut out = io::stdout().lock();
    out.write_all(&frame)?;
    out.flush()
}

/// Reads on a plain thread, because a blocked read on the runtime's pool would delay the exit until the next key.
fn read_keys() -> mpsc::UnboundedReceiver<Key> {
    let (sender, receiver) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        let mut input = [0; 64];
        while let Ok(length @ 1..) = io::stdin().read(&mut input) {
            for key in keys::parse(&input[..length]) {
                if sender.send(key).is_err() {
                    return;
                }
            }
        }
    });
    receiver
}

/// Holds the terminal in raw mode on the alternate screen.
struct FullScreen;

impl FullScreen {
    fn enter() -> io::Result<FullScreen> {
        terminal::enable_raw_mode()?;
        let full_screen = FullScreen;
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(full_screen)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}
