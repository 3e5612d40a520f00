//! Ctrl-C, `kill` and a closed terminal all end the capture cleanly.

use std::io;

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

#[cfg(unix)]
pub struct Signals(Signal, Signal, Signal);
#[cfg(windows)]
pub struct Signals(CtrlC, CtrlBreak, CtrlClose);

impl Signals {
    #[cfg(unix)]
    pub fn new() -> io::Result<Signals> {
        Ok(Signals(
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ))
    }

    #[cfg(windows)]
    pub fn new() -> io::Result<Signals> {
        Ok(Signals(ctrl_c()?, ctrl_break()?, ctrl_close()?))
    }

    pub async fn next(&mut self) {
        let Signals(interrupt, terminate, hangup) = self;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
