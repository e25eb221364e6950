package main

import (
	"net/http"
	"time"
)

const podsPath = "/api/v1/namespaces/" + namespace + "/pods"

// startKubelet simulates the kubelets of all nodes: it reports bound pods as ready, and finishes their deletion.
func (r *run) startKubelet() {
	api := r.api(2)
	starting, stopping := map[string]bool{}, map[string]bool{}
	r.observe(api, podsPath, func(pod object) error {
		path, uid := podsPath+"/"+pod.Metadata.Name, pod.Metadata.UID
		switch {
		case pod.Spec.NodeName == "" || stopping[uid]:
		case pod.Metadata.DeletionTimestamp != "":
			stopping[uid] = true
			r.changePod(api, http.MethodDelete, path, fields{"gracePeriodSeconds": 0}, podsStopped)
		case !starting[uid]:
			starting[uid] = true
			ready := fields{"type": "Ready", "status": "True", "lastTransitionTime": time.Now().Format(time.RFC3339)}
			status := fields{"phase": "Running", "conditions": []fields{ready}}
			r.changePod(api, http.MethodPatch, path+"/status", fields{"status": status}, podsStarted)
		}
		return nil
	})
}

// changePod repeats a request in the background until it succeeds or the pod is gone.
func (r *run) changePod(api *client, method, path string, body fields, done counter) {
	r.spawn(&r.background, func() error {
		err := retry(r.ctx, method+" "+path, func() error {
			return ignoreCode(api.call(r.ctx, method, path, body, nil), http.StatusNotFound)
		})
		if err == nil {
			r.stats.count(done)
		}
		return err
	})
}
