"""Kubernetes' API server, scheduler and controllers as plain processes on loopback."""

import http.client
import json
import os
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Object = dict[str, Any]

REPOSITORY = Path(__file__).resolve().parents[3]
PATIENCE_S = 60
TOKEN = "test"
NAMESPACE = "/api/v1/namespaces/raftmap"


def wait_until(what: str, condition: Callable[[], object], meanwhile: Callable[[], None] = lambda: None) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out until {what}"
        meanwhile()
        time.sleep(0.2)


def shell(commands: str, folder: Path | None = None) -> str:
    """Runs commands that end by themselves, and returns their output."""
    return subprocess.check_output(["bash", "-euc", commands], cwd=folder, text=True, timeout=PATIENCE_S)


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.processes: list[subprocess.Popen[bytes]] = []
        self.certificate = folder / "tls/apiserver.crt"
        self.connection: http.client.HTTPSConnection | None = None

    def start(self) -> None:
        shell("openssl ecparam -name prime256v1 -genkey -noout -out accounts.key", self.folder)
        (self.folder / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
        self.write_config()
        self.spawn("etcd --data-dir etcd --unsafe-no-fsync")
        # Without the plugin that is disabled here, nodes need no kubelet to become schedulable.
        self.spawn(
            "kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1"
            " --cert-dir tls --token-auth-file tokens --endpoint-reconciler-type none"
            " --service-account-issuer test --service-account-key-file accounts.key"
            " --service-account-signing-key-file accounts.key --service-cluster-ip-range 10.96.0.0/24"
            " --disable-admission-plugins TaintNodesByCondition"
        )
        wait_until("the API server is ready", self.is_ready)
        options = "--kubeconfig config --leader-elect=false --secure-port 0"
        self.spawn(f"kube-scheduler {options}")
        self.spawn(
            f"kube-controller-manager {options} --kube-api-qps 200 --pvclaimbinder-sync-period 1s --controllers"
            " statefulset,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection"
        )

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def reset(self) -> None:
        """Deletes what a test has made. The namespace controller would take many seconds for that."""
        kinds = {
            "apis/apps/v1": "statefulsets controllerrevisions",
            "apis/policy/v1": "poddisruptionbudgets",
            "apis/networking.k8s.io/v1": "networkpolicies",
            "apis/cert-manager.io/v1": "certificates certificaterequests issuers",
            "api/v1": "pods persistentvolumeclaims services configmaps secrets",
        }
        # From now on, controllers can create nothing in it.
        namespace = self.call("DELETE", NAMESPACE)
        for group, names in kinds.items():
            for kind in names.split():
                self.call("DELETE", f"/{group}/namespaces/raftmap/{kind}", {"gracePeriodSeconds": 0})
        for kind in "validatingadmissionpolicies", "validatingadmissionpolicybindings":
            self.call("DELETE", f"/apis/admissionregistration.k8s.io/v1/{kind}")
        self.call("DELETE", "/api/v1/nodes")
        wait_until("the claims are gone", lambda: not self.objects("persistentvolumeclaims"))
        self.call("PUT", f"{NAMESPACE}/finalize", namespace | {"spec": {}})

    def spawn(self, command: str) -> None:
        words = command.split()
        with (self.folder / f"{words[0]}.log").open("w") as log:
            self.processes.append(subprocess.Popen(words, cwd=self.folder, stdout=log, stderr=log))

    def write_config(self) -> None:
        cluster = {"server": "https://127.0.0.1:6443", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
        }
        (self.folder / "config").write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(self.folder / "config"), KUBECACHEDIR=str(self.folder / "cache"))

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz")[0] == 200
        except OSError:
            self.connection = None
            return False

    def request(self, method: str, path: str, body: Object | None = None) -> tuple[int, bytes]:
        if self.connection is None:
            context = ssl.create_default_context(cafile=self.certificate)
            self.connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=PATIENCE_S)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        self.connection.request(method, path, json.dumps(body) if body else None, headers)
        response = self.connection.getresponse()
        return response.status, response.read()

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Costs far less than kubectl. Returns an empty object if the object is missing."""
        status, text = self.request(method, path, body)
        assert status < 300 or status == 404, f"{method} {path}: {text.decode()}"
        return {} if status == 404 else dict(json.loads(text))

    def objects(self, kind: str) -> dict[str, Object]:
        """The objects of a core kind in the namespace raftmap, by name."""
        return {it["metadata"]["name"]: it for it in self.call("GET", f"{NAMESPACE}/{kind}")["items"]}
