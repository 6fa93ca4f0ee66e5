id: init-into-a-new-tree
source: house rule
kind: config
like: init-writes-starter
input:
  command:
  - cronstable init ./a/b/conf
  - cronstable -v -c ./a/b/conf
expected:
  exit_codes:
  - 0
  - 0
why: Missing parent directories are created.
