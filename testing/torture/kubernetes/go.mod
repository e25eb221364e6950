module raftmap/torture/kubernetes

go 1.27.0
