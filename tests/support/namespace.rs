//! Runs a test in its own Linux network namespace, and simulates additional hosts as further
//! namespaces. None of them has a route to the outside.

use std::process::{Child, Command, Stdio};

use super::{poll_until, process, slots};

const INSIDE: &str = "TRUEMIRROR_TEST_NAMESPACE";

/// Runs shell commands, which must succeed.
pub fn shell(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// Runs the test again in a network of its own, where all ports are free.
pub async fn in_own_network(test: impl AsyncFnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        shell("ip link set lo up");
        return test().await;
    }

    let probe = Command::new("unshare")
        .args(["--net", "ip", "link"])
        .output();
    assert!(
        probe.as_ref().is_ok_and(|ran| ran.status.success()),
        "this test needs a network namespace: install iproute2 and run it as root, in a container \
         with --privileged. `unshare --net ip link` gave {probe:?}"
    );

    slots::take().await;
    let again = process::this_test();
    let ran = Command::new("unshare")
        .arg("--net")
        .arg(again.get_program())
        .args(again.get_args())
        .arg("--nocapture")
        .env(INSIDE, "yes")
        .stderr(Stdio::inherit())
        .output();
    process::assert_test_passed(&ran.unwrap());
}

/// A simulated host in its own namespace. It can reach the other hosts, and the test's ports at
/// 127.0.0.1. Its own loopback address is 127.0.0.2.
pub struct Host {
    pub address: String,
    holder: Child,
}

impl Host {
    pub async fn new(number: i32) -> Self {
        assert!(std::env::var_os(INSIDE).is_some());
        let holder = process::spawn(
            "unshare",
            &["--net", "sleep", "infinity"].map(String::from),
            Stdio::null(),
            Stdio::null(),
            &[],
        );
        let pid = holder.id();
        let net = format!("10.77.{number}");
        let of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).unwrap();
        poll_until("the namespace exists", async || {
            (of(&pid.to_string()) != of("self"))
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
        let routes_loopback = "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet";
        shell(&format!(
            "{routes_loopback}; echo 1 >/proc/sys/net/ipv4/ip_forward
            ip link add host{number} type veth peer name eth0 netns {pid}
            ip address add {net}.1/24 dev host{number}; ip link set host{number} up
            nsenter --net --target {pid} sh -ec '{routes_loopback}
              ip link set lo up; ip address delete 127.0.0.1/8 dev lo; ip address add 127.0.0.2/32 dev lo
              ip address add {net}.2/24 dev eth0; ip link set eth0 up; ip route add default via {net}.1'"
        ));
        Self {
            address: format!("{net}.2"),
            holder,
        }
    }

    /// The arguments of `nsenter` for a command on this host.
    pub fn enter(&self, command: &[&str]) -> Vec<String> {
        ["--net", "--target", &self.holder.id().to_string()]
            .iter()
            .chain(command)
            .map(ToString::to_string)
            .collect()
    }

    /// Drops all packets from this port to the host.
    pub fn lose_port(&self, port: u16) {
        shell(&format!(
            "ip rule add to {} ipproto tcp sport {port} blackhole",
            self.address
        ));
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        process::kill_and_reap(&mut self.holder);
    }
}
