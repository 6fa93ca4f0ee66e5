"""The ``kubernetesJob`` runner. ``spec`` and ``verdicts`` hold its rules, and ``runner`` is its entry point."""
