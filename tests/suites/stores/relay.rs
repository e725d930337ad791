//! Passes one connection on to a server's socket, and drops a response as a broken network does.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use tempfile::TempDir;

/// Returns a folder with a socket that has the same name as `server`. When the server answers a request that contains `word`, the
/// relay closes the connection instead.
pub(crate) fn lose_response_to(server: &Path, word: &'static str) -> TempDir {
    let folder = TempDir::new().unwrap();
    let listener = UnixListener::bind(folder.path().join(server.file_name().unwrap())).unwrap();
    let far = UnixStream::connect(server).unwrap();
    thread::spawn(move || {
        let near = listener.accept().unwrap().0;
        let is_armed = AtomicBool::new(false);
        thread::scope(|threads| {
            threads.spawn(|| {
                copy(&near, &far, |request| {
                    is_armed.fetch_or(
                        request.windows(word.len()).any(|part| part == word.as_bytes()),
                        Ordering::SeqCst,
                    );
                    true
                });
            });
            copy(&far, &near, |_| !is_armed.load(Ordering::SeqCst));
        });
    });
    folder
}

fn copy(mut from: &UnixStream, mut to: &UnixStream, passes: impl Fn(&[u8]) -> bool) {
    let mut buffer = [0; 16_384];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if !passes(&buffer[..count]) || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
