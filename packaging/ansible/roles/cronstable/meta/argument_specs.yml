---
argument_specs:
  main:
    short_description: Check the variables
    options:
      cronstable_folder: {type: str}
      cronstable_guard: {type: bool}
      cronstable_plugins: {type: list, elements: str}
      cronstable_packages: {type: list, elements: str}
      cronstable_wheels: {type: str}
      cronstable_checkout: {type: str}
      cronstable_python: {type: str}
      cronstable_unit_override: {type: str}
      cronstable_unit_variables: {type: dict}
      cronstable_run_timeout: {type: int}
      cronstable_health_timeout: {type: int}
