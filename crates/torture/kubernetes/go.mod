module raftmap/torture/kubernetes

go 1.26.0
