package main

// fields is a JSON object in a request.
type fields = map[string]any

// version is a resourceVersion. With etcd's API behind the API server, it is the store's revision.
type version uint64

// object has the fields that this program reads, of all kinds of objects.
type object struct {
	Metadata struct {
		Name              string
		UID               string
		ResourceVersion   version `json:",string"`
		Generation        int
		DeletionTimestamp string
	}
	// ConfigMap
	Data struct {
		Write int `json:",string"`
		Count int `json:",string"`
	}
	Spec struct {
		// Lease
		// Pod
		NodeName string
		// Deployment
		Replicas int
	}
	Status struct {
		// Node
		Conditions []condition
		// Deployment
		ObservedGeneration, Replicas, UpdatedReplicas, AvailableReplicas int
	}
}

type condition struct{ Type, Status, Reason string }

// objectList is a page of a list, or all pages together.
type objectList struct {
	Metadata struct {
		ResourceVersion version `json:",string"`
		Continue        string
	}
	Items []object
}
