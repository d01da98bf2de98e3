//! Length-prefixed messages, for the connections of nodes that have not joined yet.

use std::io;

use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Writes a message.
pub(super) async fn write<S>(stream: &mut S, message: &impl Message) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    let length = message.encoded_len() as u32;
    let mut frame = length.to_be_bytes().to_vec();
    frame.extend(message.encode_to_vec());
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Reads a message of at most `bytes_max`. Memory grows with the bytes that arrive, not with the length that the peer
/// claims.
pub(super) async fn read<M, S>(stream: &mut S, bytes_max: usize) -> io::Result<M>
where
    M: Message + Default,
    S: AsyncRead + Unpin,
{
    let length = stream.read_u32().await?;
    if length as usize > bytes_max {
        let text = format!("a message of {length} bytes exceeds the limit of {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    let mut frame = Vec::new();
    stream.take(u64::from(length)).read_to_end(&mut frame).await?;
    if frame.len() < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    M::decode(frame.as_slice()).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use ironhub_proto as proto;
    use proptest::prelude::*;
    use tokio::runtime::Builder;

    use super::*;

    fn read_all(mut bytes: &[u8]) -> io::Result<proto::JoinAnswer> {
        let runtime = Builder::new_current_thread().build().unwrap();
        runtime.block_on(read(&mut bytes, 200))
    }

    #[test]
    fn a_message_round_trips_and_longer_ones_are_refused() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let answer =
            |length| proto::JoinAnswer { reason: "x".repeat(length), ..Default::default() };
        let mut frame = Vec::new();
        runtime.block_on(write(&mut frame, &answer(150))).unwrap();
        assert_eq!(read_all(&frame).unwrap(), answer(150));
        assert!(read_all(&frame[..100]).is_err());
        frame.clear();
        runtime.block_on(write(&mut frame, &answer(201))).unwrap();
        assert!(read_all(&frame).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_cause_no_panic(mut bytes: Vec<u8>, length in 0u32..300) {
            let _ = read_all(&bytes);
            bytes.splice(0..0, length.to_be_bytes());
            let _ = read_all(&bytes);
        }
    }
}
