//! Packages, the container image and the files in `deploy/`.

mod compose;
mod dockerfile;
mod generated;
mod helm;
mod kubernetes;
mod packages;
mod release;
mod systemd;
