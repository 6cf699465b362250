"""Compiles and starts the Java programs."""

from pathlib import Path

from clusters import LOG4J
from processes import REPOSITORY, checked
from resident import Resident

# Up to eight JVMs share the cores, and none lives long enough to profit from the optimising compiler.
OPTIONS = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-XX:+UnlockDiagnosticVMOptions",
           "-XX:-BytecodeVerificationRemote", f"-Dlog4j.configuration=file:{LOG4J}"]


class JavaProgram:
    def __init__(self, main_class: str, sources: list[Path], libraries: str, directory: Path) -> None:
        classes = directory / f"classes-{main_class}"
        # Debian's Java runtime has the compiler, but no javac command.
        checked(["java", *OPTIONS, "--module", "jdk.compiler/com.sun.tools.javac.Main", "-proc:none", "-cp", libraries, "-d", classes,
                 *sources])
        self.main_class = main_class
        self.class_path = f"{libraries}:{classes}"

    def start(self, log: Path, log_level: str, *arguments: object) -> Resident:
        return Resident(["java", "-Xmx1g", *OPTIONS, f"-Droot.level={log_level}", "-cp", self.class_path, self.main_class, *arguments], log)


def fetch_kafka() -> Path:
    return Path(checked([REPOSITORY / "tests/kafka/fetch"]).strip())


def compile_clients(kafka: Path, directory: Path) -> JavaProgram:
    sources = sorted(Path(__file__).resolve().with_name("clients").glob("*.java"))
    return JavaProgram("Commands", sources, (kafka / "classpath").read_text(), directory)


def compile_streams_application(directory: Path) -> JavaProgram:
    project = REPOSITORY / "tests/kafka/streams"
    jars = REPOSITORY / "tests/kafka/target/streams"
    checked(["mvn", "-q", "-B", "dependency:copy-dependencies", "-f", project / "pom.xml", f"-DoutputDirectory={jars}"])
    return JavaProgram("Count", [project / "Count.java"], ":".join(map(str, sorted(jars.glob("*.jar")))), directory)
