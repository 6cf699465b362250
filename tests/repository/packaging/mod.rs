//! Packages, the container image and the files in `deploy/`.

mod compose;
mod dockerfile;
mod helm;
mod kubernetes;
mod packages;
mod systemd;
