//! Tests of everything that ships truemirror: the packages, the container image, the Helm chart,
//! the systemd unit and the other files in `deploy/`.

mod commit;
mod compose;
mod dockerfile;
mod generated;
mod helm;
mod kubernetes;
mod packages;
mod release;
mod systemd;
