---
- name: Install, edit or upgrade a cronstable cluster
  hosts: cronstable
  become: true
  gather_facts: false
  vars:
    # This is faster, and writes no secret into a temporary file.
    ansible_pipelining: true
  roles:
    - cronstable
