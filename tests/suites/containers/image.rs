//! Builds a Docker image from the `palisade` binary that Cargo has built for this test. No image registry is needed.

use crate::docker::{clean_up, docker, output};

/// Maximum size of the image in bytes. With the stripped debug build, it has 61 MB.
const SIZE_MAX: u64 = 65_000_000;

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
        assert!(size < SIZE_MAX, "the image has {size} bytes");
        let user = docker(&["image", "inspect", "--format", "{{.Config.User}}", &self.name]).await;
        assert_eq!(user, "65532:65532");
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        clean_up("docker", &["rmi", &self.name], &[]);
    }
}
