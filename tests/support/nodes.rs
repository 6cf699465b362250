//! The Java side of a test cluster: it fetches the jars of a Kafka version, prepares a node's
//! storage directory, and builds the `java` command lines for nodes and tools.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// The location of a prepared Kafka version (see `tests/kafka/fetch`).
#[derive(Debug, Clone)]
pub struct Installation {
    /// For example `4.4.0`.
    pub version: String,
    directory: PathBuf,
    class_path: String,
}

/// The version the suite runs against: `TRUEMIRROR_KAFKA_VERSION`, else 4.4.0.
pub fn default_version() -> String {
    std::env::var("TRUEMIRROR_KAFKA_VERSION").unwrap_or_else(|_| "4.4.0".into())
}

impl Installation {
    /// Prepares `version`, fetching its jars with Maven on first use. Panics with instructions if
    /// that fails.
    pub fn prepare(version: &str) -> Self {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner());
        let output = Command::new(scripts().join("fetch"))
            .arg(version)
            .output()
            .expect("tests/kafka/fetch runs");
        assert!(
            output.status.success(),
            "real Kafka is part of these tests and is never skipped: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let directory = PathBuf::from(String::from_utf8(output.stdout).unwrap().trim());
        let class_path = std::fs::read_to_string(directory.join("classpath")).unwrap();
        Self {
            version: version.into(),
            directory,
            class_path,
        }
    }

    /// Arguments of `java` for a node: `kafka.Kafka`, or ZooKeeper's class.
    pub fn node_args(&self, class: &str, properties: &Path, heap_mib: u32) -> Vec<String> {
        let mut args = self.jvm_args(heap_mib);
        // The archive lacks the classes that the first requests load. Their verification costs
        // processor time.
        args.push("-XX:+UnlockDiagnosticVMOptions".into());
        args.push("-XX:-BytecodeVerificationRemote".into());
        // Page faults are expensive in a virtual machine. A system without huge pages only gets a
        // warning in the node's log.
        args.push("-XX:+UseTransparentHugePages".into());
        args.push(format!(
            "-XX:SharedArchiveFile={}",
            self.directory.join("broker.jsa").display()
        ));
        args.push(class.into());
        args.push(properties.display().to_string());
        args
    }

    pub fn class_path(&self) -> &str {
        self.class_path.trim()
    }

    pub fn add_to_class_path(&mut self, entry: &Path) {
        self.class_path = format!("{}:{}", self.class_path(), entry.display());
    }

    /// Arguments of `java` for a tool class such as `org.apache.kafka.tools.ProducerPerformance`.
    pub fn tool_args(&self, class: &str, tool_args: &[&str]) -> Vec<String> {
        let mut args = self.jvm_args(256);
        args.push(format!(
            "-XX:SharedArchiveFile={}",
            self.directory.join("broker.jsa").display()
        ));
        args.push(class.into());
        args.extend(tool_args.iter().map(ToString::to_string));
        args
    }

    fn jvm_args(&self, heap_mib: u32) -> Vec<String> {
        vec![
            // Several JVMs share two cores, and they start fastest with only the C1 compiler and
            // one collector thread.
            "-XX:+UseSerialGC".into(),
            "-XX:TieredStopAtLevel=1".into(),
            "-Xshare:auto".into(),
            "-XX:-UsePerfData".into(),
            "-Xms128m".into(),
            "-Xmn80m".into(),
            format!("-Xmx{heap_mib}m"),
            format!(
                "-Dlog4j.configuration=file:{}",
                scripts().join("log4j.properties").display()
            ),
            "-cp".into(),
            self.class_path.clone(),
        ]
    }

    /// Creates a formatted log directory for one node without starting a JVM: it copies the
    /// template that `fetch` formatted, and writes a new `meta.properties`.
    pub fn format(&self, data: &Path, cluster_id: &str, node_id: i32) {
        copy_tree(&self.directory.join("template"), data);
        let text = format!(
            "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={}\n",
            random_uuid()
        );
        std::fs::write(data.join("meta.properties"), text).unwrap();
    }
}

/// Compiles a class in a folder of `tests/kafka` against Kafka's jars, and returns the directory for
/// the class path. Debian's Java runtime has the compiler as a module.
pub fn compile(folder: &str, class: &str) -> PathBuf {
    let classes = Path::new(env!("CARGO_TARGET_TMPDIR")).join(folder);
    let source = scripts().join(folder).join(format!("{class}.java"));

    let mut javac = Command::new("java");
    javac.args([
        "-m",
        "jdk.compiler/com.sun.tools.javac.Main",
        "-proc:none",
        "-cp",
    ]);
    javac.arg(Installation::prepare(&default_version()).class_path());
    javac.arg("-d").arg(&classes).arg(source);
    assert!(javac.status().unwrap().success());
    classes
}

/// A random id in Kafka's format: 16 bytes in URL-safe base64 without padding, not starting with a
/// dash (`org.apache.kafka.common.Uuid`).
pub fn random_uuid() -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    // 22 characters hold 132 bits: the last one carries two bits and four zero bits.
    let mut text: String = (0..21)
        .map(|_| char::from(ALPHABET[rand::random_range(0..62)]))
        .collect();
    text.push(char::from(ALPHABET[rand::random_range(0..4) * 16]));
    text
}

fn scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kafka")
}

fn copy_tree(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_tree(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
