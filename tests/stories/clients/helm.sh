# shellcheck shell=bash
source transcript.sh
installed() { CLIENT=$KUBECTL ok get -n shop deployments,gears,configmaps,secrets -o wide; }

# Helm 4 applies on the server. Helm 3 patched from the client.
for server_side in true false; do
  ok install shop chart -n shop --create-namespace --server-side=$server_side
  installed
  ok upgrade shop chart -n shop --set tag=2
  installed
  ok rollback shop 1 -n shop
  installed
  ok history shop -n shop
  ok uninstall shop -n shop
  installed
done
