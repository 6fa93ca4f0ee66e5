"""Names the streams of pauses and of mutes. Both have the same records, so only the stream tells them apart."""

from typing import Final

from msgspec import Struct

from cronstable_daemon.engine.state.rules.records import make_stream_name


class PauseStreams(Struct, frozen=True, kw_only=True):
    """Where one kind of change is stored. The name of each stream begins with the ``noun``."""

    noun: str
    groups: str
    """The stream of the changes that have a pattern, a layer or several names, or that concern a protected pause."""
    whole_set: str
    """The stream of the latest pause set, in a store of one node. Its other streams lack the changes of other nodes."""
    job_prefix: str
    copies_groups: bool
    """Whether a change for several jobs also goes to each job's stream, where other jobs' changes cannot evict it."""

    def name_own(self, job: str) -> str:
        """Return the name of a job's own stream."""
        return make_stream_name(self.job_prefix, job)


PAUSES: Final = PauseStreams(
    noun="pause", groups="pauses", whole_set="pause-set", job_prefix="paused", copies_groups=True
)
MUTES: Final = PauseStreams(noun="mute", groups="mutes", whole_set="mute-set", job_prefix="muted", copies_groups=False)
