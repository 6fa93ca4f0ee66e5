"""Builds packages in this process. Starting hatchling would cost more than the build of a plugin."""

from pathlib import Path

from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder


def build_wheel(project: Path, directory: Path) -> Path:
    (wheel,) = WheelBuilder(str(project)).build(directory=str(directory), versions=["standard"])
    return Path(wheel)


def build_source_archive(project: Path, directory: Path) -> Path:
    (archive,) = SdistBuilder(str(project)).build(directory=str(directory), versions=["standard"])
    return Path(archive)
