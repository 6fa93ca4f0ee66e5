#!/bin/sh
# Puts a throw-away CA and a certificate for each named node into /certs. They last ten years, so that they outlive the
# cluster. All are replaced if one is missing, or expires within a year.
set -eu

is_fresh() {
  for name in ca "$@"; do
    openssl x509 -noout -checkend $((365 * 86400)) -in "/certs/$name.pem" >/dev/null 2>&1 || return 1
  done
}

if ! is_fresh "$@"; then
  find /certs -mindepth 1 -delete
  cronstable certs --days 3650 /certs "$@"
fi
