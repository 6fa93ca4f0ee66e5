"""Decides which labels ofelia acts on. These are the rules of ofelia 0.3."""

import re

from msgspec import Struct

from cronstable_docker.ofelia.entries import Entry, Value


class Service(Struct):
    """A service of a Compose file. ``labels`` are ofelia's, without their prefix. Absent keys are empty."""

    name: str
    place: str
    image: str
    command: list[str]
    labels: dict[str, Value]

    @property
    def has_ofelias_image(self) -> bool:
        """Whether the image seems to be ofelia's, or built from it. That has both of ofelia's own labels."""
        name = self.image.rpartition("/")[2].partition(":")[0] or self.name
        return "ofelia" in name.lower() or ("daemon" in self.command and "--docker" in self.command)

    def has_label(self, name: str) -> bool:
        """Return True if the container has the label ``enabled`` or ``service`` with the value ``true``."""
        if name not in self.labels:
            return self.has_ofelias_image
        # The value of a variable is unknown, and `list_doubts` says so.
        return self.labels[name].text == "true" or "$" in self.labels[name].text

    @property
    def skips_labels(self) -> bool:
        """Whether this is ofelia 0.3, with a command that reads only an INI file. Later versions lack the option."""
        is_old = re.search(r"(^|/)mcuadros/ofelia(:latest|:v?0\.3[^@]*)?(@|$)", self.image) is not None
        may_read = any(word in ("--docker", "--docker=true", "-d") or "$" in word for word in self.command)
        return is_old and bool(self.command) and not may_read


def explain_ignored(entry: Entry, service: Service, services: list[Service]) -> str | None:
    """Return why ofelia does not run the job in the labels of a service, or None if it does."""
    schedulers = [one for one in services if one.has_ofelias_image]
    if schedulers and all(one.skips_labels for one in schedulers):
        return f"the command of {schedulers[0].name} lacks --docker"
    if not service.has_label("enabled"):
        return f"{service.name} lacks ofelia.enabled=true"
    if entry.kind != "job-exec" and not service.has_label("service"):
        return f"ofelia 0.3 takes {entry.kind} only from the labels of its own service"
    if "." in entry.name:
        return "ofelia cannot read a label with a dot in the job's name"
    return None


def list_doubts(service: Service) -> list[str]:
    """Return a remark for each setting that may turn jobs off, and that the file does not decide."""
    remarks = [
        f"{value.place}: ofelia.{name} has a variable, and is taken for true; import `docker compose config` to be sure"
        for name, value in service.labels.items()
        if name in ("enabled", "service") and "$" in value.text
    ]
    if service.has_ofelias_image and any(word.startswith(("-f", "--docker-filter")) for word in service.command):
        remarks.append(f"{service.place}: ofelia's filter is not applied; disable the jobs that it leaves out")
    return remarks
