//! A child process that does not outlive its owner. The programs in `benches` include this file.

/// A child that is killed when this is dropped.
pub struct TiedChild(pub std::process::Child);

impl Drop for TiedChild {
    fn drop(&mut self) {
        // Both fail only if it has ended and was waited for.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
