"""Loads a Celery app as ``celery beat`` does, or builds one from URLs."""

import importlib
import os
import sys
import traceback
from contextlib import suppress

from celery import Celery
from celery.app.utils import find_app

from cronstable_celery.client.errors import Failure
from cronstable_celery.messages import Target


def create_app(target: Target) -> Celery:
    """Return the app of a target, or raise ``Failure``."""
    if target.app is not None:
        app = load_app(target.app)
        override(app, task_always_eager=False)
        return app
    # Celery prefers these variables to its arguments.
    for name in [name for name in os.environ if name.startswith("CELERY_")]:
        del os.environ[name]
    return Celery(broker=target.broker, backend=target.result_backend, fixups=[])


def override(app: Celery, **settings: object) -> None:
    """Change settings, also where the app has them under a namespace, which takes precedence."""
    app.conf.update(settings)
    if app.namespace:
        app.conf.update({f"{app.namespace.rstrip('_')}_{key}".upper(): value for key, value in settings.items()})


def load_app(path: str) -> Celery:
    """Import an app with its tasks and periodic tasks, or raise ``Failure``."""
    try:
        sys.path.insert(0, os.getcwd())
        app = _find(path)
        app.loader.import_default_modules()
        app.finalize()
    except Failure:
        raise
    except ModuleNotFoundError as error:
        remedy = "install it, start in its directory, or set PYTHONPATH"
        raise Failure(f"`{path}` cannot be imported: there is no module {error.name}; {remedy}") from None
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the app can raise anything, and may quote a secret
        place = error if isinstance(error, SyntaxError) else _find_last_frame(error)
        cause = f"{type(error).__name__} in {place.filename}, line {place.lineno}"
        raise Failure(f"`{path}` cannot be imported: {cause}") from None
    return app


def _find_last_frame(error: BaseException) -> traceback.FrameSummary:
    """Return the innermost statement at a module's top level, which says more than a line inside a library."""
    frames = traceback.extract_tb(error.__traceback__)
    return next((frame for frame in reversed(frames) if frame.name == "<module>"), frames[-1])


def _find(path: str) -> Celery:
    module_name, _, attribute = path.partition(":")
    if attribute and not hasattr(importlib.import_module(module_name), attribute):
        raise Failure(f"the module `{module_name}` has no attribute `{attribute}`")
    with suppress(AttributeError):
        if isinstance(app := find_app(path), Celery):
            return app
    module = importlib.import_module(module_name)
    if not attribute:
        names = vars(module)
        # ``find_app`` stops at the name ``app``, which may be a web application.
        if apps := [value for value in names.values() if issubclass(type(value), Celery)]:
            return apps[0]
        prefixed = names.keys() & {"CELERY_BEAT_SCHEDULE", "CELERY_BROKER_URL"}
        if prefixed or names.keys() & {"beat_schedule", "broker_url", "CELERYBEAT_SCHEDULE", "BROKER_URL"}:
            return Celery(config_source=module, namespace="CELERY" if prefixed else None)
    raise Failure(f"`{path}` is neither a Celery app nor a module with Celery's settings")
