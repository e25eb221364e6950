package main

import "fmt"

func checkNodeReady(node object) error {
	for _, c := range node.Status.Conditions {
		if c.Type == "Ready" && c.Status == "True" {
			return nil
		}
	}
	return fmt.Errorf("node not ready: %s has the conditions %+v", node.Metadata.Name, node.Status.Conditions)
}

func checkRolledOut(deployment object) error {
	want, s := deployment.Spec.Replicas, deployment.Status
	if s.ObservedGeneration < deployment.Metadata.Generation || s.Replicas != want || s.UpdatedReplicas != want || s.AvailableReplicas != want {
		return fmt.Errorf("rollout incomplete: generation %d needs %d replicas, but the status is %+v", deployment.Metadata.Generation, want, s)
	}
	return nil
}

// checkSoleWriter checks the result of a write by an object's only writer. Its precondition must hold, unless an
// earlier write has an uncertain outcome.
func checkSoleWriter(name string, from version, uncertain bool, result error) error {
	if outcomeOf(result) == refused && !uncertain {
		return fmt.Errorf("write lost or repeated: the only writer of %s, at version %d, received %w", name, from, result)
	}
	return nil
}

// checkWatchedThrough checks that the watcher of a server has reached a version.
func checkWatchedThrough(watches []watch, server string, target version) error {
	for _, w := range watches {
		if w.Server == server && w.Through >= target {
			return nil
		}
	}
	return fmt.Errorf("watch stalled: %s has not sent version %d", server, target)
}
