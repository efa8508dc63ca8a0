# shellcheck shell=bash
# Helpers for scripts whose output must be the same on both API servers.
set -euo pipefail

# Removes what differs between any two servers: UIDs, times, ages, addresses and column widths.
# client-go sometimes logs a watch that the client itself has cancelled.
scrub() {
  sed -E '/watch ended with error.*context canceled/d
    s/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}/UID/g; s/(LIVE|MERGED)-[0-9]+.*//
    s/20[0-9-]{8}T[0-9:]+Z/TIME/g; s/[A-Z][a-z]{2},? +[A-Za-z0-9 ]+ [0-9:]{8} [+0-9-]+/TIME/g
    s/\b([0-9]+m)?[0-9]+s\b/AGE/g; s/(resourceVersion:|Resource Version:).*/\1/
    s/127\.0\.0\.1:[0-9]+/SERVER/g; s/[[:blank:]]+/ /g'
}

# ok ARGUMENT...: runs the client, which must succeed.
ok() {
  echo "\$ $*"
  "$CLIENT" "$@" 2>&1 | scrub
}

# fails ARGUMENT...: runs the client, which must fail.
fails() { if ok "$@"; then return 1; fi; }
