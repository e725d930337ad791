//! Sends the body of an HTTP/2 request only after the node has refused the request, as happens to curl.

use palisade_testkit::live::{Live, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
/// END_STREAM for data, and ACK for a ping.
const FINAL: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
}

async fn read_until_final(connection: &mut TcpStream, kind: u8) {
    loop {
        let mut head = [0; 9];
        connection.read_exact(&mut head).await.unwrap();
        connection.read_exact(&mut vec![0; u16::from_be_bytes([head[1], head[2]]).into()]).await.unwrap();
        assert_ne!(head[3], RST_STREAM, "the node has reset the stream");
        if head[3] == kind && head[4] & FINAL != 0 {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_response_does_not_reset_the_stream() {
    let live = Live::start_insecure(1, &[]).await;
    let mut connection = TcpStream::connect(live.address(0)).await.unwrap();
    // HPACK for: POST http://localhost/v1/lock, with the content length 2 and no content type.
    let head = b"\x83\x86\x04\x08/v1/lock\x01\x09localhost\x0f\x0d\x012";
    let request = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &frame(SETTINGS, 0, 0, b""),
        &frame(HEADERS, END_HEADERS, 1, head),
    ];
    connection.write_all(&request.concat()).await.unwrap();
    soon("the response", read_until_final(&mut connection, DATA)).await;
    connection.write_all(&[frame(DATA, FINAL, 1, b"{}"), frame(PING, 0, 0, &[0; 8])].concat()).await.unwrap();
    soon("the response to the ping", read_until_final(&mut connection, PING)).await;
}
