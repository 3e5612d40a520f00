//! Splits large messages into chunks and reassembles them.

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, stream};
use sluice_proto::v1::Part;
use tonic::{Status, Streaming};

/// The chunk size in bytes, well below the gRPC message limit.
const PART_BYTES: usize = 1 << 20;
/// Limits the memory that a faulty replica can make another allocate. It exceeds the size of any snapshot.
const MAX_MESSAGE_BYTES: usize = 1 << 30;

pub fn split(mut message: Bytes) -> impl Stream<Item = Part> + Send + 'static {
    let mut parts = Vec::with_capacity(message.len() / PART_BYTES + 1);
    while message.len() > PART_BYTES {
        parts.push(message.split_to(PART_BYTES));
    }
    parts.push(message);
    stream::iter(parts).map(|bytes| Part { bytes })
}

pub async fn reassemble(mut parts: Streaming<Part>) -> Result<Bytes, Status> {
    let Some(first) = parts.message().await? else { return Ok(Bytes::new()) };
    let Some(second) = parts.message().await? else { return Ok(first.bytes) };
    let mut whole = BytesMut::from(first.bytes);
    let mut next = Some(second);
    while let Some(part) = next {
        if whole.len() + part.bytes.len() > MAX_MESSAGE_BYTES {
            return Err(Status::resource_exhausted("the message is too large"));
        }
        whole.extend_from_slice(&part.bytes);
        next = parts.message().await?;
    }
    Ok(whole.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_split_at_the_chunk_size() {
        for (length, expected) in
            [(0, vec![0]), (PART_BYTES, vec![PART_BYTES]), (PART_BYTES + 1, vec![PART_BYTES, 1])]
        {
            let cut = split(vec![7; length].into()).map(|part| part.bytes.len()).collect::<Vec<_>>();
            assert_eq!(futures::executor::block_on(cut), expected);
        }
    }
}
