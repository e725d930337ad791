//! Builds a Docker image from the `palisade` binary that Cargo has built for this test. No image registry is needed.

use crate::docker::{clean_up, docker, output};

/// Maximum number of bytes in the image beside the program: the libc and the licenses. The size of a debug build says nothing about
/// the image that users get, so the suite `static` limits the whole.
const OTHER_BYTES_MAX: u64 = 5_000_000;

/// An image. Dropping this value removes it.
pub(crate) struct Image {
    pub(crate) name: String,
}

impl Image {
    pub(crate) async fn build() -> Self {
        let image = Self { name: format!("palisade-test:{}", std::process::id()) };
        output("scripts/image.sh", &[env!("CARGO_BIN_EXE_palisade"), &image.name], &[]).await;
        image
    }

    /// Checks the size, and that the program doesn't run as root.
    pub(crate) async fn check_size_and_user(&self) {
        let size = docker(&["image", "inspect", "--format", "{{.Size}}", &self.name]).await;
        let size: u64 = size.parse().unwrap();
        let other = size - stripped_size().await;
        assert!(other < OTHER_BYTES_MAX, "the image has {other} bytes beside the program");
        let user = docker(&["image", "inspect", "--format", "{{.Config.User}}", &self.name]).await;
        assert_eq!(user, "65532:65532");
    }
}

async fn stripped_size() -> u64 {
    let stripped = tempfile::NamedTempFile::new().unwrap();
    output("strip", &["-o", stripped.path().to_str().unwrap(), env!("CARGO_BIN_EXE_palisade")], &[]).await;
    std::fs::metadata(stripped.path()).unwrap().len()
}

impl Drop for Image {
    fn drop(&mut self) {
        clean_up("docker", &["rmi", &self.name], &[]);
    }
}
