"""The names and keys of first-party plugins, for error messages. No other host module names these plugins.

With these tables, an error can name the distribution to install, or the backend that a misplaced key belongs to.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from cronstable.model.job_keys import JOB_KEYS

ELECTION_BACKEND: Final = "election backend"
STATE_STORE: Final = "state store"
NOTIFIER: Final = "notifier"
CALENDAR_SOURCE: Final = "calendar source"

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
        ("command", "certs"): _GOSSIP,
        ("command", "once"): "cronstable-once",
        ("command", "postgres"): "cronstable-postgres",
        ("command", "import cronjob"): "cronstable-k8s",
        ("command", "import celery-beat"): "cronstable-celery",
        ("command", "import systemd"): "cronstable-systemd",
        ("command", "import ofelia"): _DOCKER,
    }
)
"""The distribution that provides each (kind, name)."""

YIELDING_NAMES: Final = frozenset(
    {
        (NOTIFIER, "apprise"),
        (STATE_STORE, "redis"),
        ("command", "import systemd"),
        ("command", "import ofelia"),
        ("command", "once"),
    }
)
"""The entries of ``PROVIDERS`` that were free in an earlier release. Another plugin that provides one keeps it."""

YIELDING_KEYS: Final = ("pools", "jobs[].pool", "jobs[].after", "jobs[].docker", "jobs[].ssh", "logs")
"""The entries of ``PATHS`` that were free in an earlier release. A third-party plugin that provides one keeps it."""

REQUIRED_PLUGINS: Final = "requiredPlugins"
SHARED_DEFAULTS: Final = "sharedDefaults"
NEVER_LEAD: Final = "cluster.neverLead"

OVERRIDABLE_KEYS: Final = frozenset(
    {
        "heartbeat",
        "calendars",
        REQUIRED_PLUGINS,
        SHARED_DEFAULTS,
        NEVER_LEAD,
        "notify.minDuration",
        "notify.minNodes",
        "state.catchUpWindow",
        "jobs[].alert.groupInterval",
        "jobs[].failsWhen.outputContains",
        "jobs[].http",
        *(f"jobs[].{key.name}" for key in JOB_KEYS.values() if key.overridable),
    }
)
"""Built-in configuration keys that were free in version 2.0. A third-party plugin that provides one keeps it."""

OVERRIDABLE_NAMES: Final = frozenset({(NOTIFIER, "mailto")})
"""Built-in features without a key whose names were free in an earlier release. A third-party plugin keeps its own."""

OVERRIDABLE_FROM_BELOW: Final = (
    "calendars",
    REQUIRED_PLUGINS,
    SHARED_DEFAULTS,
    NEVER_LEAD,
    "notify.minDuration",
    "notify.minNodes",
    "state.catchUpWindow",
    "jobs[].alert.groupInterval",
    "jobs[].except",
    "jobs[].tags",
)
"""A third-party plugin also keeps one of these if it provides only keys below it."""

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
"""The distributions of this project."""
