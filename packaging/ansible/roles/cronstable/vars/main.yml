---
# These variables are private to the role.
cronstable_folder_path: "{{ [inventory_dir or '.', cronstable_folder | expanduser] | path_join }}"
cronstable_wheels_path: "{{ cronstable_wheels and [inventory_dir or '.', cronstable_wheels | expanduser] | path_join }}"
cronstable_additions: "{{ [cronstable_unit_override, cronstable_unit_variables] | to_json(vault_to_text=true) | b64encode }}"
