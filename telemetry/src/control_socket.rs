//! A Unix socket in the process's directory that changes its log level. It works without a network and opens no port.
//! Root and the process's own user may use it.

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

/// The socket's file name.
pub const SOCKET: &str = "log-level.sock";
/// The time that a client has to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The command waits this long for a process that is busy or stopped.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: u64 = 1 << 16;

/// Serves requests until the future is dropped.
///
/// # Errors
/// The socket cannot be created, or another process is listening on it.
pub async fn serve(mut level: Level, directory: &Path) -> io::Result<!> {
    let listener = listen(&directory.join(SOCKET)).await?;
    loop {
        tokio::select! {
            caller = listener.accept() => {
                let (mut stream, _) = caller?;
                if is_allowed(&stream) {
                    // Ignore a client that disconnects midway.
                    _ = timeout(REQUEST_TIMEOUT, answer(&mut level, &mut stream)).await;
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
    // No process listens, so a file at this path is left from an earlier run.
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(socket),
    }
}

/// Allows root and the user of this process.
fn is_allowed(stream: &UnixStream) -> bool {
    stream.peer_cred().is_ok_and(|caller| caller.uid() == 0 || caller.uid() == geteuid().as_raw())
}

async fn answer(level: &mut Level, stream: &mut UnixStream) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(&mut *stream).take(MAX_REQUEST_BYTES).read_line(&mut line).await?;
    let request =
        serde_json::from_str::<LevelRequest>(&line).map_err(|error| format!("invalid request: {error}"));
    let response = request.and_then(|request| level.handle(request));
    let mut text = serde_json::to_string(&response)?;
    text.push('\n');
    stream.write_all(text.as_bytes()).await
}

/// Sends the request to the process that owns this directory, and returns its response as text.
///
/// # Errors
/// No process listens there, it rejects the caller, or the request is invalid.
pub async fn change_log_level(args: &LevelArgs, directory: &Path) -> Result<String, ControlSocketError> {
    let request = match &args.directives {
        _ if args.reset => LevelRequest::Reset,
        None => LevelRequest::Look,
        Some(directives) => LevelRequest::Set {
            directives: directives.clone(),
            for_ms: (!args.keep).then(|| u64::try_from(args.lasts.as_millis()).unwrap_or(u64::MAX)),
        },
    };
    let response = ask(&directory.join(SOCKET), &request).await?;
    Ok(describe(&response))
}

async fn ask(socket: &Path, request: &LevelRequest) -> Result<LevelResponse, ControlSocketError> {
    let not_listening = |source| ControlSocketError::Nobody { socket: PathBuf::from(socket), source };
    let mut stream = UnixStream::connect(socket).await.map_err(not_listening)?;
    let mut text = serde_json::to_string(request).expect("a request has only string keys");
    text.push('\n');
    let mut answer = String::new();
    let exchange = async {
        stream.write_all(text.as_bytes()).await?;
        stream.read_to_string(&mut answer).await
    };
    let silent =
        |_| ControlSocketError::Silent { socket: socket.to_owned(), seconds: ANSWER_TIMEOUT.as_secs() };
    let exchanged = timeout(ANSWER_TIMEOUT, exchange).await.map_err(silent)?;
    // The process closes the connection without an answer if it does not allow the caller.
    if exchanged.is_err() || answer.is_empty() {
        return Err(ControlSocketError::Refused { socket: socket.to_owned() });
    }
    let response = serde_json::from_str::<Result<LevelResponse, String>>(&answer);
    response.map_err(|error| ControlSocketError::Wrong(error.to_string()))?.map_err(ControlSocketError::Wrong)
}

fn describe(response: &LevelResponse) -> String {
    let LevelResponse { directives, usual, until } = response;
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
        let error = change_log_level(&args(None, 1, false), place.path()).await.unwrap_err().to_string();
        assert!(error.ends_with("did not answer within 10 s"), "{error}");
    }

    #[tokio::test]
    async fn requests_are_answered_and_a_stale_socket_is_replaced() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("state");
        let not_listening =
            change_log_level(&args(None, 1, false), &directory).await.unwrap_err().to_string();
        assert!(not_listening.contains("no process is listening"), "{not_listening}");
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
        let tell = async |directives, lasts, reset| {
            change_log_level(&args(directives, lasts, reset), &directory).await
        };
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
