module raftmap/application

go 1.27.0

require github.com/valkey-io/valkey-go v1.0.81

require golang.org/x/sys v0.51.0 // indirect
