//! Packages, the container image and the files in `deploy/`.

mod compose;
mod dockerfile;
mod kubernetes;
mod packages;
mod systemd;
