#!/usr/bin/env bash
# Creates the certificates, the Redis password and the data directories for the servers of compose.yaml. Keeps those that exist.
#
#   RAFTMAP_IDS="1 2 3" bash compose-setup.sh DIR
#
# DIR contains the volumes authority, clients and server-1 to server-3. RAFTMAP_IDS are the IDs of the three servers.
# RAFTMAP_REDIS_PASSWORD, if set, replaces the password.
#
# A server that lost its volume gets no new data directory under its old ID: the others would refuse it, because its votes and acknowledged
# entries are gone.
set -euo pipefail

dir=$1
read -r -a ids <<<"$RAFTMAP_IDS"
cluster=shop
owner=10001:10001 # the user in the image
authority=$dir/authority clients=$dir/clients

if [[ ! ${ids[*]} =~ ^[0-9]+\ [0-9]+\ [0-9]+$ ]] || ((ids[0] == ids[1] || ids[0] == ids[2] || ids[1] == ids[2])); then
  echo "RAFTMAP_IDS must be three different numbers, not '$RAFTMAP_IDS': correct it in deploy/.env" >&2
  exit 2
fi

# make NAME OPTION...: creates the certificate of NAME if it is missing.
make() {
  [ -e "$authority/$1.pem" ] || raftmap certs --cluster "$cluster" --out "$authority" "${@:2}"
}

# copy DIR NAME: copies the certificate and key of NAME, and the CA certificate.
copy() {
  mkdir -p "$1"
  cp "$authority/ca.pem" "$authority/$2.pem" "$authority/$2.key" "$1"
}

# member PLACE ID: the member's addresses. Servers connect to its service name, clients to its port on this machine.
member() { echo "$2=server-$1:7001,127.0.0.1:7${1}00"; }

# A new cluster starts with the current IDs, because deploy/.env outlives `down --volumes`. Earlier releases recorded none.
compgen -G "$authority/began-*" >/dev/null || echo "${ids[*]}" >"$authority/initial-ids"
initial_ids=(1 2 3)
[ ! -e "$authority/initial-ids" ] || read -r -a initial_ids <"$authority/initial-ids"

founders=()
for place in 1 2 3; do founders+=(--member "$(member "$place" "${initial_ids[place - 1]}")"); done

# found_or_join PLACE ID: creates the data directory of a new server: an initial member or one that joins.
found_or_join() {
  local data=$dir/server-$1/node
  if [ "$2" = "${initial_ids[$1 - 1]}" ]; then
    raftmap init --cluster "$cluster" --data "$data" --id "$2" "${founders[@]}"
  else
    raftmap init --join server-1:7100,server-2:7200,server-3:7300 --certs "$dir/server-$1/certs" \
      --cluster "$cluster" --data "$data" --id "$2" --member "$(member "$1" "$2")"
  fi
}

password=$clients/redis-password

# make_password: stores the chosen password, or a random one if there is none yet.
make_password() (
  umask 077
  if [ -n "${RAFTMAP_REDIS_PASSWORD:-}" ]; then
    printf '%s\n' "$RAFTMAP_REDIS_PASSWORD" >"$password"
  elif [ ! -s "$password" ]; then
    od -An -v -N24 -tx1 /dev/urandom | tr -d ' \n' >"$password"
  fi
)

make app --client app
make admin --operator admin
copy "$clients" app
copy "$clients" admin
make_password
for place in 1 2 3; do
  id=${ids[place - 1]} server=$dir/server-$place
  make "node-$id" --server "$id=server-$place,127.0.0.1"
  copy "$server/certs" "node-$id"
  cp "$password" "$server"
  if [ -e "$server/node/identity" ]; then
    touch "$authority/began-$id"
  elif [ -e "$authority/began-$id" ]; then
    echo "server $id has lost its volume and cannot start: replace it (see \"Lost volume\" in docs/containers.md)" >&2
  else
    found_or_join "$place" "$id"
    touch "$authority/began-$id"
  fi
done
chown -R "$owner" "$clients" "$dir"/server-{1,2,3}
chmod u=rwx,go=,-t "$dir"/server-{1,2,3}
