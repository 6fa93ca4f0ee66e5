---
# docs/reference/ansible.md describes these variables.
cronstable_folder: cronstable.d
cronstable_guard: null
cronstable_plugins: []
cronstable_packages: []
cronstable_wheels: ""
cronstable_checkout: "{{ role_path | realpath }}/../../../.."
cronstable_python: python3.15
cronstable_unit_override: ""
cronstable_unit_variables: {}
cronstable_run_timeout: 21600
cronstable_health_timeout: 90
