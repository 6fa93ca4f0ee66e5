# As in cron, schedules use the host's time zone unless CRON_TZ was set, and output is kept but fails no run.
defaults:
  utc: false
  captureStdout: true
  failsWhen:
    producesStdout: false
    producesStderr: false
  environment:
    - {key: PATH, value: "/usr/bin:/bin"}
    - {key: SHELL, value: /bin/sh}
    - {key: SITE, value: zurich}
    - {key: LANG, value: C.UTF-8}
  # Cron's mail. An empty `to` sends none. An alert in `sharedDefaults` is sent as well.
  onSuccess:                    # the output of a run that exits with 0
    report:
      mailto: &mailto
        to: root
  onFailure:                    # the output of a run that fails
    report:
      mailto: *mailto
  alert:                        # the first failure without output, a daily reminder, and the recovery
    report:
      mailto: *mailto
jobs:
  # From /ROOT/var/spool/cron/crontabs/nobody
  - name: remind
    command: |
      { remind team
      } <<'INPUT'
      Stand-up at ten
      Bring coffee
      INPUT
    schedule: "0 9 * * mon-fri"
    user: nobody
    shell: /bin/bash
    workingDirectory: /  # the home /nonexistent does not exist
    environment:
      - {key: PATH, value: "/srv/guest/bin:/usr/bin:/bin"}
      - {key: SHELL, value: /bin/bash}
      - {key: GREETING, value: "Grüße aus Zürich"}
    onSuccess: {report: {mailto: {to: nobody}}}
    onFailure: {report: {mailto: {to: nobody}}}
    alert: {report: {mailto: {to: nobody}}}
  - name: fetch-news
    command: "fetch-news \"$HOME/news\" >/dev/null 2>&1"
    schedule: "@hourly"
    user: nobody
    shell: /bin/bash
    workingDirectory: /  # the home /nonexistent does not exist
    environment:
      - {key: PATH, value: "/srv/guest/bin:/usr/bin:/bin"}
      - {key: SHELL, value: /bin/bash}
      - {key: GREETING, value: "Grüße aus Zürich"}
      - {key: MAILTO, value: ""}
    onSuccess: {report: {mailto: {to: ""}}}
    onFailure: {report: {mailto: {to: ""}}}
    alert: {report: {mailto: {to: ""}}}
  # From /ROOT/var/spool/cron/crontabs/root
  - name: tar
    command: "tar -czf /srv/backup/etc.tgz /etc"
    schedule: "0 2 * * *"
    user: root
    workingDirectory: "~root"
  - name: tunnel
    command: "/srv/bin/tunnel &"
    schedule: "@reboot"
    atEachStart: true           # also after a restart of the service
    user: root
    workingDirectory: "~root"
  # From /ROOT/etc/crontab
  - name: rotate-keys
    command: /usr/local/sbin/rotate-keys
    schedule: "40 4 * * 0"
    user: root
    shell: /bin/sh
    workingDirectory: "~root"
    environment:
      - {key: PATH, value: "/usr/local/sbin:/usr/local/bin:/sbin:/bin:/usr/sbin:/usr/bin"}
  # From /ROOT/etc/cron.d/shop
  - name: invoices
    command: "/srv/shop/bill --month \"$(date +%m)\""
    schedule: "30 1 1 * *"
    user: daemon
    workingDirectory: "~daemon"
    environment:
      - {key: MAILFROM, value: "cron@example.com"}
      - {key: MAILTO, value: "shop@example.com"}
    onSuccess: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    onFailure: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    alert: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
  - name: sync
    command: "flock -n /run/lock/sync /srv/shop/sync"
    schedule: "*/5 * * * *"
    user: daemon
    workingDirectory: "~daemon"
    environment:
      - {key: MAILFROM, value: "cron@example.com"}
      - {key: MAILTO, value: "shop@example.com"}
    onSuccess: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    onFailure: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    alert: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    # Otherwise flock would fail each run that overlaps another.
    concurrencyPolicy: Forbid
  - name: feed
    command: "test -x /srv/shop/feed && /srv/shop/feed"
    schedule: "15 * * * *"
    user: daemon
    workingDirectory: "~daemon"
    environment:
      - {key: MAILFROM, value: "cron@example.com"}
      - {key: MAILTO, value: "shop@example.com"}
    onSuccess: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    onFailure: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    alert: {report: {mailto: {to: "shop@example.com", from: "cron@example.com"}}}
    # The command begins with a guard, which can fail when there is nothing to do. As in cron, only output is reported.
    failsWhen: {nonzeroReturn: false}

# These commands take the imported lines out of cron, unless a file has changed since. As root:
#   sed -n 's/^# leave: //p' THIS_FILE | sh -e
# leave: sed 's/^#moved-to-cronstable //' /ROOT/var/spool/cron/crontabs/nobody | sha256sum | grep -q d82632ffe17a2b41240858ac07fb9a967235f0e4980f8af019bd9dcfc441c807 || { echo '/ROOT/var/spool/cron/crontabs/nobody has changed since the import' >&2; exit 1; }
# leave: sed 's/^#moved-to-cronstable //' /ROOT/var/spool/cron/crontabs/root | sha256sum | grep -q 346cc1c5b8d912812dda5b4ea97e9408c69716a17d4302137092aa6a8c8b2cb4 || { echo '/ROOT/var/spool/cron/crontabs/root has changed since the import' >&2; exit 1; }
# leave: sed 's/^#moved-to-cronstable //' /ROOT/etc/crontab | sha256sum | grep -q 46480883d4c568f38064c86ee35c1306b51fc90c921d56e7f07672114d5e434a || { echo '/ROOT/etc/crontab has changed since the import' >&2; exit 1; }
# leave: sed 's/^#moved-to-cronstable //' /ROOT/etc/cron.d/shop | sha256sum | grep -q 5cdcafb7a1281622c0dca3f8c81154b30a804cd5a53e0eade625dda306fe5eb4 || { echo '/ROOT/etc/cron.d/shop has changed since the import' >&2; exit 1; }
# leave: sed -i '/^#/b;4s/^/#moved-to-cronstable /;6s/^/#moved-to-cronstable /' /ROOT/var/spool/cron/crontabs/nobody
# leave: sed -i '/^#/b;2s/^/#moved-to-cronstable /;3s/^/#moved-to-cronstable /' /ROOT/var/spool/cron/crontabs/root
# leave: sed -i '/^#/b;4s/^/#moved-to-cronstable /' /ROOT/etc/crontab
# leave: sed -i '/^#/b;4s/^/#moved-to-cronstable /;5s/^/#moved-to-cronstable /;6s/^/#moved-to-cronstable /' /ROOT/etc/cron.d/shop

# These commands put the lines back. Stop cronstable first. As root:
#   sed -n 's/^# return: //p' THIS_FILE | sh
# return: sed -i 's/^#moved-to-cronstable //' /ROOT/var/spool/cron/crontabs/nobody
# return: sed -i 's/^#moved-to-cronstable //' /ROOT/var/spool/cron/crontabs/root
# return: sed -i 's/^#moved-to-cronstable //' /ROOT/etc/crontab
# return: sed -i 's/^#moved-to-cronstable //' /ROOT/etc/cron.d/shop
