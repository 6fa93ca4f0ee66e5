x-database: &database
  url: ${DATABASE_URL}
  schema: cron
cluster: {backend: postgres, postgres: *database}
state: {backend: postgres, postgres: *database}
web: {listen: ["http://127.0.0.1:8080"]}
sharedDefaults:
  workingDirectory: /app              # the image's WORKDIR
  failsWhen: {producesStderr: false}  # only the exit code counts
  concurrencyPolicy: Forbid           # a job does not overlap itself,
  concurrencyScope: cluster           # not even on another replica
  archiveOutput: true                 # the output outlasts its container
