"""The names and keys of first-party plugins, for error messages. No other host module names these plugins.

With these tables, an error can name the distribution to install, or the backend that a misplaced key belongs to.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

ELECTION_BACKEND: Final = "election backend"
STATE_STORE: Final = "state store"
NOTIFIER: Final = "notifier"
CALENDAR_SOURCE: Final = "calendar source"
COMMAND: Final = "command"

INSTALL_WITH: Final = "; install it with: "
"""The words before the command that installs a missing plugin."""

_GOSSIP: Final = "cronstable-gossip"
_WEBHOOK: Final = "cronstable-notify-webhook"
_APPRISE: Final = "cronstable-notify-apprise"
_FS: Final = "cronstable-fs"
_CALENDARS: Final = "cronstable-calendars"
_FLOW: Final = "cronstable-flow"
_DOCKER: Final = "cronstable-docker"

PROVIDERS: Final[Mapping[tuple[str, str], str]] = MappingProxyType(
    {
        (ELECTION_BACKEND, "gossip"): _GOSSIP,
        (ELECTION_BACKEND, "kubernetes"): "cronstable-k8s",
        (ELECTION_BACKEND, "etcd"): "cronstable-etcd",
        (ELECTION_BACKEND, "filesystem"): _FS,
        (ELECTION_BACKEND, "redis"): "cronstable-redis",
        (ELECTION_BACKEND, "consul"): "cronstable-consul",
        (ELECTION_BACKEND, "postgres"): "cronstable-postgres",
        (STATE_STORE, "etcd"): "cronstable-etcd",
        (STATE_STORE, "filesystem"): _FS,
        (STATE_STORE, "postgres"): "cronstable-postgres",
        (STATE_STORE, "redis"): "cronstable-redis",
        (NOTIFIER, "webhook"): _WEBHOOK,
        (NOTIFIER, "apprise"): _APPRISE,
        **{(CALENDAR_SOURCE, name): _CALENDARS for name in ("dates", "holidays", "ical")},
        (COMMAND, "certs"): _GOSSIP,
        (COMMAND, "once"): "cronstable-once",
        (COMMAND, "postgres"): "cronstable-postgres",
        (COMMAND, "import cronjob"): "cronstable-k8s",
        (COMMAND, "import celery-beat"): "cronstable-celery",
        (COMMAND, "import systemd"): "cronstable-systemd",
        (COMMAND, "import ofelia"): _DOCKER,
    }
)
"""The distribution that provides each (kind, name)."""

REQUIRED_PLUGINS: Final = "requiredPlugins"
SHARED_DEFAULTS: Final = "sharedDefaults"

SCHEDULE_KEY: Final = "after"
"""The job key that takes the place of ``schedule``, once its plugin is installed."""

GOSSIP_KEYS: Final = ("listen", "tls", "peers", "interval", "driftAfter")
"""The keys of ``cluster`` that only the gossip backend uses."""

STATE_KEYS: Final = ("path", "topology", "deploymentId")
"""The keys of ``state`` that only the filesystem store uses."""

REPORTING_KEYS: Final = ("onFailure", "onPermanentFailure", "onSuccess", "onLate", "alert")
"""The job keys that have a ``report`` block."""

REPORTING_SECTIONS: Final = (*(f"jobs[].{key}" for key in REPORTING_KEYS), "notify")
"""The sections that have a ``report`` block."""

PATHS: Final[Mapping[str, str]] = MappingProxyType(
    {
        **{f"state.{key}": _FS for key in STATE_KEYS},
        **{f"cluster.{key}": _GOSSIP for key in (*GOSSIP_KEYS, "observability")},
        **{f"{section}.report.webhook": _WEBHOOK for section in REPORTING_SECTIONS},
        **{f"{section}.report.apprise": _APPRISE for section in REPORTING_SECTIONS},
        "jobs[].kubernetesJob": "cronstable-k8s",
        "jobs[].celery": "cronstable-celery",
        "jobs[].docker": _DOCKER,
        "jobs[].ssh": "cronstable-ssh",
        "logs": "cronstable-logs",
        **dict.fromkeys(("pools", "jobs[].pool", "jobs[].after"), _FLOW),
    }
)
"""The distribution that owns each dotted key path."""

FIRST_PARTY: Final = frozenset({"cronstable", *PROVIDERS.values(), *PATHS.values()})
"""The distributions of this project. Their plugins keep a name that another plugin provides too."""

_COMMANDS: Final = """
actions audit backfill calendar cancel completion diff dismiss drain duplicates explain health import init list logs
mute next pause plugins pressure rerun resume run runs schema simulate state status suggest switch test-alert try
undrain unmute why
"""
COMMAND_NAMES: Final = frozenset({*_COMMANDS.split(), "import crontab"})
"""The names of the daemon's commands, which no plugin can have. A test compares them with the daemon's table."""
