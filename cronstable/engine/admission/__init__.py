"""Lets attempts wait for a pool or a parent job. See docs/design/admission.md."""
