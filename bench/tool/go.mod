module raftmap/bench-tool

go 1.26.0
