# shellcheck shell=bash
# Simulates the machines of a page on loopback, without root. `host1$ COMMAND` on a page calls `on host1 COMMAND`.
#
# Each host has its own address, and its own /etc and /var below the folder `hosts`. All hosts share /mnt and the
# working directory, so the test skips the steps that copy a file to another machine.

# Each shell has its own part of 127.0.0.0/8, so that concurrent pages can all use the default ports.
net=127.$(($$ / 250 % 250 + 1)).$(($$ % 250 + 1))
declare -A service_pids

# Runs the command $2 on the host $1. host1 has the address $net.11, new1 has $net.21, and staging1 has $net.31.
# 0.0.0.0 becomes the host's address.
on() {
    local host=$1 output code
    mkdir -p "hosts/$host"/{etc/default,etc/raftmap/certs,var/lib/raftmap} mnt/backups
    output=$(mktemp -p hosts)
    eval "$(sed -E "s/\bhost([1-9])/$net.1\1/g; s/\bnew([1-9])/$net.2\1/g; s/\bstaging([1-9])/$net.3\1/g
        s#/(etc|var)/#hosts/$host&#g; s#/mnt/#mnt/#g" <<< "${2//0.0.0.0/$host}")" > "$output" 2>&1
    code=$?
    sed -E "s/$net\.1/host/g; s/$net\.2/new/g; s/$net\.3/staging/g; s#hosts/$host##g; s#mnt/#/mnt/#g" "$output"
    return $code
}

# Stand-ins for commands that need root.

systemctl() {
    local unit=${*: -1}
    case $1 in
        start | enable)
            rm -f "$host-$unit.log"
            "run_$unit" > "$host-$unit.log" 2>&1 &
            service_pids[$host-$unit]=$!
            ;;
        stop)
            local pid=${service_pids[$host-$unit]}
            unset "service_pids[$host-$unit]"
            if [ "$pid" ]; then kill "$pid" && wait "$pid"; fi
            ;;
        restart) systemctl stop "$unit" && systemctl start "$unit" ;;
        *) return 1 ;;
    esac
}

run_raftmap() {
    exec raftmap serve --config "hosts/$host/etc/raftmap/raftmap.toml" \
        --data "hosts/$host/var/lib/raftmap/data" --certs "hosts/$host/etc/raftmap/certs"
}

run_etcd() {
    set -a
    # shellcheck source=/dev/null
    . "hosts/$host/etc/default/etcd"
    exec raftmap etcd --data-dir "hosts/$host/var/lib/etcd" \
        --listen-peer-urls "$ETCD_INITIAL_ADVERTISE_PEER_URLS" --listen-client-urls "$ETCD_ADVERTISE_CLIENT_URLS"
}

# Leaves out `-o USER -g GROUP`.
install() { command install "${@:5}"; }

# Only checks that the path in `chown -R USER: PATH` exists.
chown() { test -e "$3"; }

# Keeps warnings out of the output. Repeats a refused change of members, as the page tells the reader to.
etcdctl() {
    until command etcdctl --dial-timeout 60s --command-timeout 60s "$@" 2>> etcdctl.log; do
        [[ $* == *' member '* ]] || return 1
        sleep 1
    done
}

# Gives `config check` the two paths that the package's raftmap.toml sets.
raftmap() {
    if [ "$1" = config ]; then
        local -x RAFTMAP_DATA=hosts/$host/var/lib/raftmap/data RAFTMAP_CERTS=hosts/$host/etc/raftmap/certs
    fi
    command raftmap "$@"
}

# For the hidden blocks.

retry() { until on admin "$1" > /dev/null; do sleep 0.1; done; }

etcd_ready() { until grep -qs 'ready to serve' "$1-etcd.log"; do sleep 0.1; done; }

copy_settings() { mkdir -p settings && cp hosts/host1/etc/raftmap/raftmap.toml settings; }

# Kills the unit $1 on the hosts that follow, and deletes its data.
lose() {
    local host pid
    for host in "${@:2}"; do
        pid=${service_pids[$host-$1]}
        if [ "$pid" ]; then kill -9 "$pid"; wait "$pid"; fi 2> /dev/null
        unset "service_pids[$host-$1]"
        rm -rf "hosts/$host/var/lib/$1"
    done
}

# Moves the given folders from host1 to new1, and so on.
move() {
    for folder; do
        for n in 1 2 3; do mkdir -p "hosts/new$n/$folder" && mv -T "hosts/host$n/$folder" "hosts/new$n/$folder"; done
    done
}

# Deletes the cluster of `raftmap serve`, and sets up three hosts as in docs/deploy.md.
set_up_hosts() {
    lose raftmap {host,new}{1,2,3}
    rm -rf certs hosts/*/etc/raftmap
    on admin 'raftmap certs --cluster shop --out certs --client app --operator admin \
        --server 1=host1 --server 2=host2 --server 3=host3' > /dev/null
    for n in 1 2 3; do
        on host$n "cp certs/ca.pem certs/node-$n.* /etc/raftmap/certs
            echo 'members = [\"1=host1\", \"2=host2\", \"3=host3\"]' > /etc/raftmap/raftmap.toml"
    done
}

# Starts a cluster on such hosts, and writes two keys.
new_cluster() {
    set_up_hosts
    for n in 1 2 3; do on host$n 'systemctl start raftmap'; done
    for n in 1 2; do retry "raftmap put orders/$n paid --endpoints host1:7000 --certs certs --as app"; done
    retry 'raftmap status --endpoints host1:7000 --certs certs --as app | grep -Ec "(leader|follower) .* 0 +[0-9]+s" | grep 3'
}

# Deletes the cluster of `raftmap etcd`, and writes the settings of three members.
set_up_etcd_hosts() {
    lose etcd {host,new}{1,2,3}
    for n in 1 2 3; do
        on host$n "printf 'ETCD_%s\n' NAME=m$n INITIAL_ADVERTISE_PEER_URLS=http://host$n:2380 ADVERTISE_CLIENT_URLS=http://host$n:2379 \
            INITIAL_CLUSTER=m1=http://host1:2380,m2=http://host2:2380,m3=http://host3:2380 > /etc/default/etcd"
    done
}

# Starts a cluster on such hosts, and writes two keys.
new_etcd_cluster() {
    set_up_etcd_hosts
    for n in 1 2 3; do on host$n 'systemctl start etcd'; done
    for n in 1 2 3; do etcd_ready host$n; done
    for n in 1 2; do retry "etcdctl --endpoints host1:2379 put orders/$n paid"; done
}
