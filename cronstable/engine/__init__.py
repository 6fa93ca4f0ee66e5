"""The stages of a run, from its schedule to its report. docs/design/overview.md has the diagram."""
