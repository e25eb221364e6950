"""Servers, clients and operators use the certificates that cert-manager's controllers issue."""

import ssl

import pytest

from control_plane import REPOSITORY, ControlPlane, shell
from installation import BLOCKS, Installation
from kubelet import Sources

pytestmark = pytest.mark.long

SECTION = "Certificates from cert-manager"
CERTIFICATES = "/apis/cert-manager.io/v1/namespaces/raftmap/certificates"


@pytest.fixture(scope="module", autouse=True)
def cert_manager(api: ControlPlane) -> None:
    shell(f"""
        kubectl create -f '{REPOSITORY}/target/kubernetes/cert-manager/crds'
        kubectl wait customresourcedefinitions --all --for condition=Established""")
    api.spawn("cert-manager")


def run_as(shop: Installation, holder: str, command: str, exit_code: int = 0) -> str:
    """Runs a command with the Secret of a client or an operator."""
    (shop.folder / holder).mkdir(exist_ok=True)
    for name, content in Sources(shop.api).secrets[f"raftmap-{holder}"].items():
        (shop.folder / holder / name).write_bytes(content)
    variables = BLOCKS[SECTION][1].replace("/certs", holder)
    return shop.run(f"unset RAFTMAP_CERTS\n{variables}{command.replace(' --as admin', '')}", exit_code)


def serves_its_secret(shop: Installation, number: int) -> bool:
    secret = Sources(shop.api).secrets[f"raftmap-node-{number}"]
    served = ssl.get_server_certificate((f"raftmap-{number - 1}.raftmap.raftmap.svc", 7000), timeout=60)
    return served == secret["tls.crt"].decode()


def test_a_new_cluster_forms_renews_and_grows_without_a_restart(shop: Installation) -> None:
    shop.kubelet.add_nodes(*"abcd")
    shop.follow("Install", 1, 2, 3)
    shop.follow(SECTION, 1)
    shop.run(
        "kubectl -n raftmap create secret generic raftmap-certs --from-file=certs/ca.pem --dry-run=client -o yaml |"
        " kubectl replace -f -"
    )
    shop.enable("cert-manager-volume.yaml")
    shop.follow("Install", 4)
    pods = shop.pod_ids()
    run_as(shop, "app", "raftmap put greeting hello")
    assert "DENIED" in run_as(shop, "app", "raftmap member remove 3", exit_code=1)
    assert "expire" not in run_as(shop, "admin", "raftmap status")

    # As `cmctl renew` does.
    old_key = Sources(shop.api).secrets["raftmap-node-1"]["tls.key"]
    renewal = {"status": {"conditions": [{"type": "Issuing", "status": "True", "reason": "ManuallyTriggered"}]}}
    shop.api.call("PATCH", f"{CERTIFICATES}/raftmap-node-1/status", renewal)
    shop.kubelet.run_until("it is renewed", lambda: Sources(shop.api).secrets["raftmap-node-1"]["tls.key"] != old_key)
    Sources(shop.api).mount(shop.kubelet.sandboxes["raftmap-0"])
    shop.kubelet.run_until("server 1 has loaded it", lambda: serves_its_secret(shop, 1))

    shop.run("""
        sed 's/node-3/node-4/; s|node/3|node/4|; s/raftmap-2/raftmap-3/' my-raftmap/cert-manager.yaml |
          kubectl apply -f -
        kubectl -n raftmap wait certificate --all --for condition=Ready
        kubectl -n raftmap patch configmap raftmap-servers --patch '{"data":{"raftmap-3":"4"}}'""")
    shop.set("count: 3", "count: 4")
    shop.apply()
    run_as(shop, "admin", BLOCKS["Add servers"][1].splitlines()[0])
    assert shop.voters() == [1, 2, 3, 4]
    assert pods.items() < shop.pod_ids().items()


def test_a_running_cluster_moves_to_cert_manager(shop: Installation) -> None:
    shop.kubelet.add_nodes(*"abc")
    shop.follow("Install", 1, 2, 3, 4)
    shop.run("raftmap put greeting hello --as app")
    with shop.rolling_restart():
        shop.follow(SECTION, 1)
        shop.enable("cert-manager-volume.yaml")
        shop.follow("Install", 4)
    assert all(serves_its_secret(shop, number) for number in (1, 2, 3))
    assert run_as(shop, "app", "raftmap get greeting").strip() == "hello"
