package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"
)

const (
	nodesPath  = "/api/v1/nodes"
	nodeLeases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"

	// These are a kubelet's defaults. The interval of renewals is also their timeout.
	renewInterval  = 10 * time.Second
	leaseSeconds   = 40
	statusInterval = 5 * time.Minute

	concurrentRegistrations = 4
)

// startNodes returns when all nodes have registered. Their heartbeats continue until the run ends.
func (r *run) startNodes() {
	r.observe(r.api(2), nodesPath, checkNodeReady)
	start := time.Now()
	var registrations sync.WaitGroup
	for first := range concurrentRegistrations {
		r.spawn(&registrations, func() error {
			for number := first; number < r.options.nodes; number += concurrentRegistrations {
				n := &node{name: fmt.Sprintf("node-%d", number), api: r.api(number)}
				if err := n.register(r.ctx); err != nil {
					return err
				}
				// Each node has its own share of an interval, so that the load is even.
				every := func(interval time.Duration, action func(context.Context) error) {
					offset := interval * time.Duration(number) / time.Duration(r.options.nodes)
					r.spawn(&r.background, func() error { return repeat(r.ctx, start.Add(offset-interval), interval, action) })
				}
				every(renewInterval, n.renewLease)
				every(statusInterval, n.reportStatus)
			}
			return nil
		})
	}
	registrations.Wait()
}

// repeat calls action at each multiple of the interval after origin.
func repeat(ctx context.Context, origin time.Time, interval time.Duration, action func(context.Context) error) error {
	for sleep(ctx, interval-time.Since(origin)%interval) {
		if err := action(ctx); err != nil {
			return err
		}
	}
	return nil
}

// node sends the requests of a kubelet about its machine.
type node struct {
	name  string
	api   *client
	lease version
	// uncertain is set if a renewal has failed since the last successful one.
	uncertain bool
}

func (n *node) register(ctx context.Context) error {
	metadata := fields{"name": n.name, "labels": fields{"kubernetes.io/hostname": n.name}}
	if err := n.api.ensure(ctx, nodesPath, fields{"metadata": metadata, "status": readyStatus()}); err != nil {
		return err
	}
	var lease object
	err := n.api.call(ctx, http.MethodPost, nodeLeases, n.leaseBody(fields{"name": n.name}), &lease)
	n.lease = lease.Metadata.ResourceVersion
	return err
}

func (n *node) reportStatus(ctx context.Context) error {
	return n.api.patch(ctx, nodesPath+"/"+n.name+"/status", fields{"status": readyStatus()})
}

func (n *node) renewLease(ctx context.Context) error {
	path := nodeLeases + "/" + n.name
	var lost error
	err := retry(ctx, "renew the lease of "+n.name, func() error {
		ctx, cancel := context.WithTimeout(ctx, renewInterval)
		defer cancel()
		var lease object
		body := n.leaseBody(fields{"name": n.name, "resourceVersion": fmt.Sprint(n.lease)})
		err := n.api.call(ctx, http.MethodPut, path, body, &lease)
		if lost = checkSoleWriter(path, n.lease, n.uncertain, err); lost != nil {
			return nil
		}
		n.uncertain = err != nil
		if err == nil || (hasCode(err, http.StatusConflict) && n.api.call(ctx, http.MethodGet, path, nil, &lease) == nil) {
			n.lease = lease.Metadata.ResourceVersion
		}
		return err
	})
	if lost != nil {
		return lost
	}
	if err == nil {
		n.api.stats.count(renewals)
	}
	return err
}

func (n *node) leaseBody(metadata fields) fields {
	now := time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")
	return fields{
		"metadata": metadata,
		"spec":     fields{"holderIdentity": n.name, "leaseDurationSeconds": leaseSeconds, "renewTime": now},
	}
}

func readyStatus() fields {
	resources := fields{"cpu": "8", "memory": "32Gi", "pods": "110"}
	ready := fields{"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": time.Now().Format(time.RFC3339)}
	return fields{"capacity": resources, "allocatable": resources, "conditions": []fields{ready}}
}
