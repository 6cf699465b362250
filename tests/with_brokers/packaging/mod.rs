//! Tests that the installed packages can mirror between real clusters.

mod install;
