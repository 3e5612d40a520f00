//! The signals that make `top` redraw or exit.

use std::io;
use std::ops::ControlFlow;

use futures::stream::{self, Stream, StreamExt};

/// Yields `Continue` when the terminal is resized, and `Break` when the program must exit.
#[cfg(unix)]
pub fn listen() -> io::Result<impl Stream<Item = ControlFlow<()>> + Unpin> {
    use tokio::signal::unix::{SignalKind, signal};

    let signal_as = |kind: SignalKind, flow: ControlFlow<()>| {
        let mut signal = signal(kind)?;
        io::Result::Ok(stream::poll_fn(move |context| signal.poll_recv(context)).map(move |()| flow))
    };
    Ok(stream::select_all([
        signal_as(SignalKind::window_change(), ControlFlow::Continue(()))?,
        signal_as(SignalKind::terminate(), ControlFlow::Break(()))?,
        signal_as(SignalKind::interrupt(), ControlFlow::Break(()))?,
    ]))
}

/// Yields `Break` on Ctrl-Break. In raw mode, Ctrl-C arrives as a key.
///
/// Windows does not signal a resize, so the layout adapts at the next refresh.
#[cfg(windows)]
pub fn listen() -> io::Result<impl Stream<Item = ControlFlow<()>> + Unpin> {
    let mut signal = tokio::signal::windows::ctrl_break()?;
    Ok(stream::poll_fn(move |context| signal.poll_recv(context)).map(ControlFlow::Break))
}
