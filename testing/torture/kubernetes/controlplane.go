package main

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
)

const leaderLeases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"

// startControlPlane starts the programs one after the other, because each needs much processor time at first.
// All timeouts are the defaults of Kubernetes.
func (r *run) startControlPlane() error {
	c, err := newCredentials(r.supervisor.dir)
	if err != nil {
		return err
	}
	for number := range r.options.apiServers {
		if err := r.startAPIServer(number, c); err != nil {
			return err
		}
	}
	err = r.startComponent("kube-controller-manager", r.api(0), c,
		"--use-service-account-credentials",
		"--service-account-private-key-file="+c.keyFile,
		"--root-ca-file="+c.certFile,
		"--flex-volume-plugin-dir="+filepath.Join(r.supervisor.dir, "volume-plugins"))
	if err != nil {
		return err
	}
	return r.startComponent("kube-scheduler", r.api(1), c)
}

func (r *run) startAPIServer(number int, c *credentials) error {
	name := fmt.Sprintf("kube-apiserver-%d", number+1)
	port := r.options.firstPort + storePorts + number
	api := newClient(name, "https://"+loopback(port), c, r.stats)
	_, err := r.supervisor.start(name, "kube-apiserver",
		"--etcd-servers="+r.store.endpoints(),
		"--bind-address=127.0.0.1",
		"--advertise-address=127.0.0.1",
		"--secure-port="+strconv.Itoa(port),
		"--service-cluster-ip-range=127.1.0.0/24",
		"--tls-cert-file="+c.certFile,
		"--tls-private-key-file="+c.keyFile,
		"--service-account-issuer=https://127.0.0.1",
		"--service-account-key-file="+c.keyFile,
		"--service-account-signing-key-file="+c.keyFile,
		"--token-auth-file="+c.tokenFile,
		// The third one passes its watches and the pages of its lists on to raftmap.
		"--watch-cache="+strconv.FormatBool(number != 2),
		"--authorization-mode=Node,RBAC")
	if err != nil {
		return err
	}
	r.apis = append(r.apis, api)
	return retry(r.ctx, "start "+name, func() error { return api.call(r.ctx, http.MethodGet, "/readyz", nil, nil) })
}

// startComponent waits until the program is the leader. If it loses its lease, it exits, which fails the run.
func (r *run) startComponent(program string, api *client, c *credentials, arguments ...string) error {
	kubeconfig := filepath.Join(r.supervisor.dir, program+".yaml")
	if err := c.writeKubeconfig(kubeconfig, api.url); err != nil {
		return err
	}
	arguments = append(arguments, "--kubeconfig="+kubeconfig, "--leader-elect", "--bind-address=127.0.0.1", "--secure-port=0")
	if _, err := r.supervisor.start(program, program, arguments...); err != nil {
		return err
	}
	return retry(r.ctx, "elect "+program, func() error {
		return api.call(r.ctx, http.MethodGet, leaderLeases+"/"+program, nil, nil)
	})
}
