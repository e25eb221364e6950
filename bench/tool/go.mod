module raftmap/bench-tool

go 1.27.0

require (
	github.com/hanwen/go-fuse/v2 v2.12.1
	golang.org/x/sys v0.51.0
)
