"""Kafka's command-line tools, as provided by Millrace and by Apache Kafka."""

import subprocess
from pathlib import Path

from . import java
from .paths import MILLRACE

DEADLINE_S = 60


class Done:
    """Exit code, standard output and standard error of a tool."""

    def __init__(self, argv, completed):
        self.argv = argv
        self.code = completed.returncode
        self.out = completed.stdout
        # Kafka's jars contain no logging backend, and SLF4J prints warnings about that.
        self.err = "".join(line for line in completed.stderr.splitlines(True) if not line.startswith("SLF4J: "))

    def __str__(self):
        return f"$ {' '.join(self.argv)}\nexit {self.code}\n--- out\n{self.out}--- err\n{self.err}"


class OurTools:
    """Millrace's binary, under the names of Kafka's tools."""

    name = "ours"

    def __init__(self, directory: Path, bootstrap: str):
        self.directory = directory
        self.bootstrap = bootstrap
        directory.mkdir(parents=True, exist_ok=True)

    def argv(self, tool):
        link = self.directory / tool
        if not link.is_symlink():
            link.symlink_to(MILLRACE)
        return [str(link)]

    def run(self, tool, *arguments, stdin=""):
        """Runs `tool --bootstrap-server ... ARGUMENT...`."""
        argv = [*self.argv(tool), "--bootstrap-server", self.bootstrap, *map(str, arguments)]
        completed = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, cwd=self.directory)
        return Done([tool, *argv[-len(arguments) - 2 :]], completed)


class JavaTools(OurTools):
    """Apache Kafka's tools."""

    name = "java"
    jvm_options: tuple[str, ...] = ()

    def argv(self, tool):
        program, *arguments = java.tool_of_4_1(tool)
        return [program, *self.jvm_options, *arguments]

    def archive_classes(self) -> None:
        """Halves the time of each later start. A JVM that cannot write the archive starts without it."""
        archive = self.directory / "classes.jsa"
        self.jvm_options = (f"-XX:ArchiveClassesAtExit={archive}",)
        self.run("kafka-consumer-groups", "--list")
        # The JVM logs to standard output.
        self.jvm_options = (f"-XX:SharedArchiveFile={archive}", "-Xlog:disable")
