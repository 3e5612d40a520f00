//! The node's echo servers for TCP and UDP.

use sluice_e2e::protection::SERVER;
use sluice_testkit::netns::Netns;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::runtime::{Builder, Runtime};

use super::join;

pub const PORT: u16 = 7000;
/// The same rules protect this port, but it has no clients.
pub const OTHER_PORT: u16 = 7001;

/// The servers stop when the result is dropped.
pub fn serve(node: &Netns) -> anyhow::Result<Runtime> {
    join(node.spawn(|| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        runtime.block_on(async {
            let socket = TcpSocket::new_v4()?;
            socket.bind((SERVER, PORT).into())?;
            tokio::spawn(echo_streams(socket.listen(4_096)?));
            tokio::spawn(echo_datagrams(UdpSocket::bind((SERVER, PORT)).await?));
            anyhow::Ok(())
        })?;
        Ok(runtime)
    }))
}

async fn echo_streams(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let (mut reader, mut writer) = stream.split();
            tokio::io::copy(&mut reader, &mut writer).await
        });
    }
}

async fn echo_datagrams(socket: UdpSocket) {
    let mut buffer = [0; 64];
    while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
        // The client notices an answer that is not sent.
        _ = socket.send_to(&buffer[..length], client).await;
    }
}
