// The parts of bench/all that run beside the servers.
//
//	bench-tool proxy LISTEN SERVER        forward Redis commands
//	bench-tool wait LISTEN SERVER         the same, but reply only when a replica has the write
//	bench-tool relay LISTEN SERVER DELAY  forward bytes, and add DELAY, such as 2.4ms, to a round trip
//	bench-tool ping DELAY                 print the median round trip through such a relay, in ms
//	bench-tool lock FOLDER                keep its files in the page cache, until killed
//	bench-tool cpu PID                    print the CPU time of a process, in seconds
//	bench-tool slow FOLDER DELAY WORD...  run a command, and add DELAY to its syncs in FOLDER
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"
	"unsafe"
)

func main() {
	is := func(name string, arguments int) bool { return len(os.Args) == 2+arguments && os.Args[1] == name }
	switch {
	case is("proxy", 2), is("wait", 2):
		forward(must(net.Listen("tcp", os.Args[2])), os.Args[3], proxy(os.Args[1] == "wait"))
	case is("relay", 3):
		forward(must(net.Listen("tcp", os.Args[2])), os.Args[3], relay(must(time.ParseDuration(os.Args[4]))))
	case is("ping", 1):
		fmt.Println(ping(must(time.ParseDuration(os.Args[2]))).Seconds() * 1000)
	case is("lock", 1):
		log.Fatal(keepLocked(os.Args[2]))
	case is("cpu", 1):
		fmt.Println(cpuTime(must(strconv.Atoi(os.Args[2]))).Seconds())
	case len(os.Args) > 4 && os.Args[1] == "slow":
		if err := withSlowSyncs(os.Args[2], must(time.ParseDuration(os.Args[3])), os.Args[4:]); err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatal("invalid arguments: see bench/tool/main.go")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func mustCall(result, _ uintptr, errno syscall.Errno) uintptr {
	if errno != 0 {
		log.Fatal(errno)
	}
	return result
}

// forward gives each client its own connection to the server, and closes both when serve returns.
func forward(listener net.Listener, address string, serve func(client, server net.Conn)) {
	for {
		client := must(listener.Accept())
		go func() {
			defer client.Close()
			if server, err := net.Dial("tcp", address); err == nil {
				defer server.Close()
				serve(client, server)
			}
		}()
	}
}

// cpuTime reads the clock of clock_getcpuclockid(3). /proc counts in steps of 10 ms, too coarse for short loads.
func cpuTime(pid int) time.Duration {
	var used syscall.Timespec
	mustCall(syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(^pid<<3|2), uintptr(unsafe.Pointer(&used)), 0))
	return time.Duration(used.Nano())
}
