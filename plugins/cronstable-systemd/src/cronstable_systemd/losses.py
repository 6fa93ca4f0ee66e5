"""Judges the settings that a job does not get. Unless a setting is listed as harmless, its timer stays with systemd."""

import re
from collections.abc import Container, Sequence
from typing import Final

from cronstable_systemd.units import DEPENDENCY, Setting, Unit

_ANY: Final = ".*"
_OFF: Final = "(?i:0|no|n|false|f|off)"
_SANDBOX: Final = (
    r"(Protect|Private|Restrict|SystemCall|ReadOnly|ReadWrite|Inaccessible|Capability|Ambient|Root|Device|IPAddress)\w+"
    r"|Bind\w*Paths|NoNewPrivileges|LockPersonality|MemoryDenyWriteExecute|DynamicUser|Proc\w+|RemoveIPC"
)
_HARMLESS: Final = {
    r"Description|Documentation|SourcePath|X-.*|WantedBy|RequiredBy|UpheldBy|Alias|Also|DefaultInstance": _ANY,
    r"DefaultDependencies|RefuseManualStart|RefuseManualStop|CollectMode|ExecReload": _ANY,
    r"AccuracySec|FixedRandomDelay|RemainAfterElapse": _ANY,
    r"Syslog(Identifier|Facility|Level|LevelPrefix)|LogLevelMax|LogExtraFields|LogRateLimit(IntervalSec|Burst)": _ANY,
    r"(CPU|Memory|IO|BlockIO|Tasks|IP)Accounting": _ANY,
    r"RestartSec|StartLimit(Interval|IntervalSec|Burst)": _ANY,  # These serve `Restart`, which is judged itself.
    r"Standard(Output|Error)": r"(journal|syslog|kmsg)(\+console)?|inherit|null",
    r"StandardInput": "null",
    r"KillMode": "control-group|mixed",
    r"KillSignal": "SIGTERM",
    rf"{_SANDBOX}|Restart|RemainAfterExit|PermissionsStartOnly|WakeSystem|On(Clock|Timezone)Change": _OFF,
}
"""The keys that do not change what a job does, and the values for which that holds."""
_SPEED: Final = r"(IO|CPU)Scheduling(Class|Policy|Priority)|(CPU|IO|BlockIO)Weight|CPUShares|OOMScoreAdjust"
"""The keys that only rank a job among the machine's other processes."""
_BOOT_STAGE: Final = re.compile(
    r"(network|network-online|nss-lookup|nss-user-lookup|local-fs|time-set|time-sync|syslog|sysinit|basic|timers"
    r"|multi-user|default|shutdown)\.target"
)
"""The targets that only order a unit within the machine's start or shutdown."""
_REASONS: Final = {
    r"(Condition|Assert)\w+": ("the job would run without the condition {}", "test it with ExecCondition"),
    r"ExecStop|ExecStopPost": (
        "the job would not clean up with {}",
        "move both commands into one script that has a `trap`",
    ),
    _SANDBOX: ("the job would run without the sandbox setting {}", "start the command with `systemd-run --wait`"),
    rf"{DEPENDENCY}|\w+MountsFor": (
        "the job would not start, stop or wait for what {} names",
        "do that with ExecStartPre, or order the jobs with `after`",
    ),
    r"\w+Credential\w*": ("the job would not get the secret of {}", "let the command read its file"),
    r"(Runtime|State|Cache|Logs|Configuration)Directory\w*": (
        "the job would not get the folder of {}",
        "create it with ExecStartPre",
    ),
    r"Restart\w*": ("the job would not be repeated by {}", "give the job `onFailure.retry`"),
    r"OnFailure|OnSuccess": ("the job would not start the unit of {}", "give the job `alert`, or a child with `after`"),
    r"Standard\w+": ("the job would not have the stream of {}", "redirect the stream in the command"),
    _ANY: ("a job has nothing like {}", "check that the job can do without it"),
}
"""The reason and the remedy for each kind of key."""


def judge_losses(unit: Unit, own_names: Container[str]) -> None:
    """Object to each kind of setting that the conversion has not read. ``own_names`` are the timer and its service."""
    lost: dict[tuple[str, str], list[Setting]] = {}
    for key, settings in unit.group_unread().items():
        if re.fullmatch(_SPEED, key):
            unit.remark(settings[-1], f"{key} is lost; `priority` ranks a job among other processes")
        elif harmful := _list_harmful(key, settings, own_names):
            texts = next(texts for pattern, texts in _REASONS.items() if re.fullmatch(pattern, key))
            lost.setdefault(texts, []).append(harmful[0])
    for (reason, remedy), settings in lost.items():
        keys = ", ".join(each.key for each in settings)
        unit.refuse(settings[0], reason.format(keys), f"{remedy}, and import a copy of the unit without the setting")


def _list_harmful(key: str, settings: Sequence[Setting], own_names: Container[str]) -> Sequence[Setting]:
    """Return the assignments to one key that would change what the job does."""
    if re.fullmatch(DEPENDENCY, key):
        return [each for each in settings if _names_other_unit(each, own_names)]
    last = settings[-1]
    return [] if _is_harmless(last) else [last]


def _names_other_unit(setting: Setting, own_names: Container[str]) -> bool:
    return any(name not in own_names and not _BOOT_STAGE.fullmatch(name) for name in setting.value.split())


def _is_harmless(setting: Setting) -> bool:
    for keys, values in _HARMLESS.items():
        if re.fullmatch(keys, setting.key):
            return re.fullmatch(values, setting.value) is not None
    return False
