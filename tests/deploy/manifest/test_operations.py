"""The manifest keeps what the operator has done."""

import shutil
import socket
import time

import pytest

from control_plane import NAMESPACE, REPOSITORY
from installation import Installation
from kubelet import is_ready

RELEASE_0_3_0 = "a674781a"
MANIFEST = "deploy/kubernetes/raftmap.yaml"


def release_next_version(shop: Installation) -> None:
    shop.run(f"sed -i -E 's/raftmap:[0-9.]+/raftmap:99.0.0/' {MANIFEST}")


def install_0_3_0(shop: Installation) -> None:
    shop.follow("Install", 1)
    shop.run(f"""
        git -C '{REPOSITORY}' show {RELEASE_0_3_0}:{MANIFEST} >old.yaml
        kubectl create namespace raftmap
        kubectl -n raftmap create secret generic raftmap-certs --from-file=certs
        kubectl apply -f old.yaml""")


def lose_and_replace_a_volume(shop: Installation) -> None:
    shop.api.call("DELETE", f"{NAMESPACE}/pods/raftmap-1")
    shop.kubelet.run_until("raftmap-1 has stopped", lambda: "raftmap-1" not in shop.kubelet.sandboxes)
    shutil.rmtree(shop.kubelet.claims["data-raftmap-1"])
    assert shop.wait_for_exit("raftmap-1") == 5
    shop.follow("Lost volume of a pod", 1, 2, 3)


def server_ids(shop: Installation) -> dict[str, str]:
    return dict(shop.api.objects("configmaps")["raftmap-servers"]["data"])


@pytest.mark.long
def test_settings_and_servers_outlast_an_upgrade(shop: Installation) -> None:
    shop.kubelet.add_nodes(*"abcde")
    shop.follow("Install", 1, 2, 3)
    shop.set("newName: raftmap", "newName: images.test/raftmap")
    shop.set("memory: 1Gi", "memory: 2Gi")
    shop.set("value: 10Gi", "value: 50Gi")
    shop.set("# - {op: add", "- {op: add")
    shop.follow("Install", 4)

    shop.follow("Add servers", 1)
    shop.set("count: 3", "count: 5")
    shop.apply()
    shop.follow("Add servers", 2)
    lose_and_replace_a_volume(shop)
    ids = server_ids(shop)

    release_next_version(shop)
    with shop.rolling_restart():
        shop.follow("Upgrade or restart", 1)
    assert len(shop.kubelet.pods) == 5
    assert server_ids(shop) == ids
    for pod in shop.kubelet.pods.values():
        init, server = pod["spec"]["initContainers"][0], pod["spec"]["containers"][0]
        assert init["image"] == server["image"] == "images.test/raftmap:99.0.0"
        assert server["resources"]["limits"] == {"memory": "2Gi"}
        assert {"name": "RAFTMAP_LOG_MIB", "value": "256"} in server["env"]
    for claim in shop.api.objects("persistentvolumeclaims").values():
        assert claim["spec"]["storageClassName"] == "fast"
        assert claim["spec"]["resources"]["requests"] == {"storage": "50Gi"}

    pods = shop.pod_ids()
    shop.set("value: 50Gi", "value: 80Gi")
    shop.follow("Change settings", 1)
    shop.run("kubectl -n raftmap rollout status statefulset raftmap")
    assert shop.pod_ids() == pods

    shop.follow("Remove servers", 1)
    shop.set("count: 5", "count: 3")
    assert "could lose its majority" in shop.refusal("kubectl apply -k my-raftmap")
    shop.follow("Remove servers", 2)
    shop.apply()
    shop.wait_for_pods(3)
    assert shop.voters() == [1, 3, 6]


def test_an_old_installation_of_five_servers_outlasts_an_upgrade_and_an_uninstall(shop: Installation) -> None:
    shop.kubelet.add_nodes(*"abcde")
    install_0_3_0(shop)
    shop.wait_for_pods(3)
    shop.run("raftmap put greeting hello --as app")
    shop.follow("Add servers", 1)
    shop.run("kubectl -n raftmap scale statefulset raftmap --replicas 5")
    shop.follow("Add servers", 2)
    lose_and_replace_a_volume(shop)
    ids = server_ids(shop)

    with shop.rolling_restart():
        shop.follow("Upgrade on Kubernetes", 1)
        assert "set the count in your kustomization.yaml to 5" in shop.refusal(f"kubectl apply -f {MANIFEST}")
        assert "could lose its majority" in shop.refusal("kubectl apply -k my-raftmap")
        shop.run(f"kubectl apply --force -f {MANIFEST}", exit_code=1)
        shop.set("count: 3", "count: 5")
        assert "rejoined=true" in shop.follow("Upgrade on Kubernetes", 2, exit_code=1)
        shop.follow("Upgrade or restart", 1)
    shop.run("kubectl apply -k my-raftmap --prune --all")

    shop.follow("Uninstall", 1)
    shop.wait_for_pods(0)
    shop.apply()
    shop.wait_for_pods(5)
    namespace = shop.api.call("GET", NAMESPACE)
    assert namespace["status"]["phase"] == "Active"
    assert namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == "restricted"
    assert server_ids(shop) == ids
    assert shop.voters() == [1, 3, 4, 5, 6]
    assert shop.run("raftmap get greeting --as app").strip() == "hello"


@pytest.mark.long
def test_an_old_installation_on_two_nodes_keeps_its_majority(shop: Installation) -> None:
    # Beside a tainted node, the old manifest lets no pods share a node.
    shop.api.call("DELETE", "/api/v1/nodes/control-plane")
    install_0_3_0(shop)
    # The first two pods share a node, so the rollout is stuck after it has updated the third.
    shop.run("kubectl -n raftmap scale statefulset raftmap --replicas 2")
    shop.kubelet.run_until("there are two pods", lambda: len(shop.kubelet.pods) == 2)
    shop.kubelet.add_nodes("a")
    shop.kubelet.run_until("both run", lambda: len(shop.kubelet.sandboxes) == 2)
    shop.kubelet.add_nodes("b")
    shop.run("kubectl -n raftmap scale statefulset raftmap --replicas 3")
    shop.wait_for_pods(3)
    shop.follow("Upgrade on Kubernetes", 1)
    with shop.rolling_restart():
        shop.apply()
        assert shop.wait_for_lack_of_nodes() == "raftmap-1"
        shop.run("raftmap put greeting hello --as app")
        shop.follow("If a rollout is stuck", 1)
        shop.wait_for_pods(3)
        shop.kubelet.add_control_plane()
        shop.enable("shared-nodes.yaml")
        shop.follow("If a rollout is stuck", 2)


def test_servers_share_a_node_only_by_choice(shop: Installation) -> None:
    shop.kubelet.add_nodes("a")
    shop.follow("Install", 1, 2, 3)
    shop.set('cpu: "1"', "cpu: 100m")
    shop.apply()
    shop.wait_for_lack_of_nodes()
    shop.enable("shared-nodes.yaml")
    shop.follow("Uninstall", 1)
    shop.follow("Install", 4)
    assert shop.voters() == [1, 2, 3]
    assert "would undo the settings" in shop.refusal(f"kubectl apply -f {MANIFEST}")


def test_a_rollout_waits_until_the_name_leads_to_the_new_pod(shop: Installation) -> None:
    kubelet = shop.kubelet
    kubelet.add_nodes(*"abcd")
    # The manifest and the Secret are enough, as in earlier releases.
    shop.follow("Install", 1, 2)
    shop.run(f"kubectl -n raftmap delete configmap raftmap-servers; kubectl apply -f {MANIFEST}")
    shop.wait_for_pods(3)
    assert shop.stateful_set()["spec"]["minReadySeconds"] > 30, "clients need the time of a DNS cache"

    with shop.rolling_restart():
        old = dict(kubelet.sandboxes)
        kubelet.has_stale_names = True
        shop.follow("Redis clients in Kubernetes", 1)
        kubelet.run_until(
            "raftmap-2 is new", lambda: kubelet.sandboxes.get("raftmap-2") not in (None, old["raftmap-2"])
        )
        kubelet.run_until("it knows a leader", lambda: kubelet.sandboxes["raftmap-2"].responds("/readyz", 7002))
        end = time.monotonic() + 2
        kubelet.run_until("the rollout has had time to continue", lambda: time.monotonic() > end)
        assert not is_ready(kubelet.pods["raftmap-2"])
        assert kubelet.sandboxes["raftmap-1"] is old["raftmap-1"]
        kubelet.has_stale_names = False
        shop.run("kubectl -n raftmap rollout status statefulset raftmap")

    with socket.create_connection(("raftmap-0.raftmap.raftmap.svc", 6379), timeout=60) as redis:
        redis.sendall(f"AUTH {(shop.folder / 'redis-password').read_text()}\r\n".encode())
        assert redis.recv(100) == b"+OK\r\n"

    shop.run("kubectl -n raftmap scale statefulset raftmap --replicas 4")
    assert shop.wait_for_exit("raftmap-3") == 2
    assert "raftmap-3 has no server ID" in kubelet.sandboxes["raftmap-3"].log()
