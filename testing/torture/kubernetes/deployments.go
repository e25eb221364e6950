package main

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

const (
	deploymentsPath = "/apis/apps/v1/namespaces/" + namespace + "/deployments"
	deployers       = 2
	// deployPause is no divisor of the default interval between kills, so that kills hit all steps.
	deployPause = 3 * time.Second
)

// deploy creates, scales, updates and deletes one deployment after another. It finishes the last one after load ends.
func (r *run) deploy(load context.Context, deployer int) error {
	for round := 0; load.Err() == nil; round++ {
		api, name := r.api(deployer+round), fmt.Sprintf("app-%d-%d", deployer, round)
		path := deploymentsPath + "/" + name
		spec := fields{"replicas": 2, "selector": fields{"matchLabels": fields{"app": name}}, "template": podTemplate(name, 1)}
		if err := api.ensure(r.ctx, deploymentsPath, fields{"metadata": fields{"name": name}, "spec": spec}); err != nil {
			return err
		}
		for _, change := range []fields{nil, {"replicas": 5}, {"template": podTemplate(name, 2)}, {"replicas": 3}} {
			if err := r.rollOut(api, path, change); err != nil {
				return err
			}
			sleep(load, deployPause)
		}
		if err := r.deleteDeployment(api, name); err != nil {
			return err
		}
	}
	return nil
}

// podTemplate names an image that nothing pulls.
func podTemplate(name string, release int) fields {
	container := fields{"name": "app", "image": fmt.Sprintf("app:%d", release)}
	return fields{"metadata": fields{"labels": fields{"app": name}}, "spec": fields{"containers": []fields{container}}}
}

// rollOut applies a change of the spec, if there is one, and waits until all pods match the spec.
func (r *run) rollOut(api *client, path string, change fields) error {
	start := time.Now()
	if change != nil {
		if err := api.patch(r.ctx, path, fields{"spec": change}); err != nil {
			return err
		}
	}
	err := retry(r.ctx, "roll out "+path, func() error {
		var deployment object
		if err := api.call(r.ctx, http.MethodGet, path, nil, &deployment); err != nil {
			return err
		}
		return checkRolledOut(deployment)
	})
	if err == nil {
		r.stats.rollout(time.Since(start))
	}
	return err
}

// deleteDeployment waits until the garbage collector has deleted the pods.
func (r *run) deleteDeployment(api *client, name string) error {
	err := retry(r.ctx, "delete deployment "+name, func() error {
		return ignoreCode(api.call(r.ctx, http.MethodDelete, deploymentsPath+"/"+name, nil, nil), http.StatusNotFound)
	})
	if err != nil {
		return err
	}
	return retry(r.ctx, "collect the pods of "+name, func() error {
		var pods objectList
		err := api.call(r.ctx, http.MethodGet, podsPath+"?labelSelector=app%3D"+name, nil, &pods)
		if err == nil && len(pods.Items) > 0 {
			return fmt.Errorf("%d pods remain", len(pods.Items))
		}
		return err
	})
}
