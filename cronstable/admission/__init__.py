"""Admission rules: attempts that wait for other runs. See docs/design/admission.md."""
