//! A socket in the process's own directory, by which it is told another level: it works when no connection to anybody does,
//! opens no port, and whoever may run the program there may use it.

use std::convert::Infallible;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::geteuid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep_until, timeout};

use crate::args::LevelArgs;
use crate::error::ControlSocketError;
use crate::level::{Level, LevelRequest, LevelResponse};

/// Its name in the directory.
pub const SOCKET: &str = "log-level.sock";
/// Who says nothing for so long is not waited for.
const PATIENCE: Duration = Duration::from_secs(2);
/// The command waits this long for a process that is busy or stopped.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// An order is far shorter.
const LONGEST: u64 = 1 << 16;

/// Takes orders until it is dropped.
///
/// # Errors
/// The socket cannot be made, or another process that runs has it.
pub async fn serve(mut level: Level, directory: &Path) -> io::Result<Infallible> {
    let listener = listen(&directory.join(SOCKET)).await?;
    loop {
        tokio::select! {
            caller = listener.accept() => {
                let (mut stream, _) = caller?;
                if is_allowed(&stream) {
                    // One that hangs up in the middle wanted nothing.
                    _ = timeout(PATIENCE, answer(&mut level, &mut stream)).await;
                }
            }
            () = sleep_until(level.ends().unwrap_or_else(Instant::now)), if level.ends().is_some() => level.end(),
        }
    }
}

async fn listen(socket: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = socket.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    if UnixStream::connect(socket).await.is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process is listening on it"));
    }
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(socket),
    }
}

/// Root, and who runs this process.
fn is_allowed(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|caller| caller.uid() == 0 || caller.uid() == geteuid().as_raw())
}

async fn answer(level: &mut Level, stream: &mut UnixStream) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(&mut *stream).take(LONGEST).read_line(&mut line).await?;
    let order =
        serde_json::from_str::<LevelRequest>(&line).map_err(|error| format!("invalid request: {error}"));
    let said = order.and_then(|order| level.take(order));
    let mut text = serde_json::to_string(&said)?;
    text.push('\n');
    stream.write_all(text.as_bytes()).await
}

/// Tells the process with this directory what the arguments say; its answer in words.
///
/// # Errors
/// No process listens there, it refuses the caller, or the order is wrong.
pub async fn give(args: &LevelArgs, directory: &Path) -> Result<String, ControlSocketError> {
    let order = match &args.directives {
        _ if args.reset => LevelRequest::Reset,
        None => LevelRequest::Look,
        Some(directives) => LevelRequest::Set {
            directives: directives.clone(),
            for_ms: (!args.keep).then(|| u64::try_from(args.lasts.as_millis()).unwrap_or(u64::MAX)),
        },
    };
    let said = ask(&directory.join(SOCKET), &order).await?;
    Ok(words(&said))
}

async fn ask(socket: &Path, order: &LevelRequest) -> Result<LevelResponse, ControlSocketError> {
    let nobody = |source| ControlSocketError::Nobody { socket: PathBuf::from(socket), source };
    let mut stream = UnixStream::connect(socket).await.map_err(nobody)?;
    let mut text = serde_json::to_string(order).expect("an order has string keys only");
    text.push('\n');
    let mut answer = String::new();
    let asked = async {
        stream.write_all(text.as_bytes()).await?;
        stream.read_to_string(&mut answer).await
    };
    let silent =
        |_| ControlSocketError::Silent { socket: socket.to_owned(), seconds: ANSWER_TIMEOUT.as_secs() };
    if timeout(ANSWER_TIMEOUT, asked).await.map_err(silent)?.is_err() || answer.is_empty() {
        return Err(ControlSocketError::Refused { socket: socket.to_owned() });
    }
    let said = serde_json::from_str::<Result<LevelResponse, String>>(&answer);
    said.map_err(|error| ControlSocketError::Wrong(error.to_string()))?.map_err(ControlSocketError::Wrong)
}

fn words(said: &LevelResponse) -> String {
    let LevelResponse { directives, usual, until } = said;
    let until = until.and_then(|until| jiff::Timestamp::from_millisecond(until).ok());
    match until {
        Some(until) => format!("{directives} until {until:.0}, then {usual}"),
        None if directives == usual => format!("{directives}, as usual"),
        None => format!("{directives} until it ends; usually {usual}"),
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::reload;

    use super::*;
    use crate::level::parse;

    fn args(directives: Option<&str>, lasts: u64, reset: bool) -> LevelArgs {
        let directives = directives.map(str::to_owned);
        LevelArgs { directives, lasts: Duration::from_secs(lasts), keep: false, reset }
    }

    #[tokio::test(start_paused = true)]
    async fn the_command_ends_if_the_process_does_not_answer() {
        let place = tempfile::tempdir().unwrap();
        let _stopped = UnixListener::bind(place.path().join(SOCKET)).unwrap();
        let error = give(&args(None, 1, false), place.path()).await.unwrap_err().to_string();
        assert!(error.ends_with("did not answer within 10 s"), "{error}");
    }

    #[tokio::test]
    async fn who_asks_is_told_and_a_stale_socket_is_replaced() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("state");
        let nobody = give(&args(None, 1, false), &directory).await.unwrap_err().to_string();
        assert!(nobody.contains("no process is listening"), "{nobody}");
        std::fs::create_dir(&directory).unwrap();
        drop(std::os::unix::net::UnixListener::bind(directory.join(SOCKET)).unwrap());

        let (filter, handle) = reload::Layer::new(parse("info").unwrap());
        let (level, at) = (Level::new(handle, "info".to_owned()), directory.clone());
        let serving = tokio::spawn(async move {
            let _filter = filter;
            serve(level, &at).await
        });
        while UnixStream::connect(directory.join(SOCKET)).await.is_err() {
            tokio::task::yield_now().await;
        }
        let tell = async |directives, lasts, reset| give(&args(directives, lasts, reset), &directory).await;
        assert_eq!(tell(None, 1, false).await.unwrap(), "info, as usual");
        let set = tell(Some("debug"), 60, false).await.unwrap();
        assert!(set.starts_with("debug until 20") && set.ends_with(", then info"), "{set}");
        assert!(tell(Some("="), 1, false).await.unwrap_err().to_string().contains("write debug"));
        assert_eq!(tell(None, 1, true).await.unwrap(), "info, as usual");

        let (_other, handle) = reload::Layer::new(parse("info").unwrap());
        let second = serve(Level::new(handle, "info".to_owned()), &directory).await.unwrap_err();
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        serving.abort();
    }
}
