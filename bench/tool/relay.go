package main

import (
	"bytes"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
	"unsafe"
)

func relay(roundTrip time.Duration) func(client, server net.Conn) {
	return func(client, server net.Conn) {
		go copyLate(client, server, roundTrip/2)
		copyLate(server, client, roundTrip/2)
	}
}

// copyLate keeps reading while earlier bytes wait, so the delay does not limit the throughput.
func copyLate(to, from net.Conn, delay time.Duration) {
	type packet struct {
		due  time.Time
		data []byte
	}
	inFlight := make(chan packet, 4096)
	go func() {
		defer close(inFlight)
		for buffer := make([]byte, 64<<10); ; {
			size, err := from.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- packet{time.Now().Add(delay), bytes.Clone(buffer[:size])}
		}
	}()
	alarm := newAlarm()
	defer alarm.file.Close()
	defer to.Close()
	for p := range inFlight {
		alarm.sleepUntil(p.due)
		if _, err := to.Write(p.data); err != nil {
			from.Close()
		}
	}
}

// alarm is a timerfd(2). An idle Go program rounds its own timers up to whole milliseconds.
type alarm struct {
	descriptor uintptr
	file       *os.File
}

func newAlarm() alarm {
	const clockMonotonic = 1
	descriptor := mustCall(syscall.Syscall(syscall.SYS_TIMERFD_CREATE, clockMonotonic, syscall.O_NONBLOCK, 0))
	return alarm{descriptor, os.NewFile(descriptor, "timerfd")}
}

func (a alarm) sleepUntil(due time.Time) {
	if left := time.Until(due); left > 0 {
		setting := struct{ interval, first syscall.Timespec }{first: syscall.NsecToTimespec(int64(left))}
		mustCall(syscall.Syscall6(syscall.SYS_TIMERFD_SETTIME, a.descriptor, 0, uintptr(unsafe.Pointer(&setting)), 0, 0, 0))
		must(a.file.Read(make([]byte, 8)))
	}
}

// ping returns the median round trip to an echo server behind a relay.
func ping(roundTrip time.Duration) time.Duration {
	client, server := connectThrough(relay(roundTrip))
	defer client.Close()
	go io.Copy(server, server)
	var times []time.Duration
	for end := time.Now().Add(300 * time.Millisecond); time.Now().Before(end); {
		began, message := time.Now(), []byte{0}
		must(client.Write(message))
		must(client.Read(message))
		times = append(times, time.Since(began))
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// connectThrough returns both ends of a connection over loopback, with serve between them.
func connectThrough(serve func(client, server net.Conn)) (client, server net.Conn) {
	front, back := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	defer back.Close()
	go forward(front, back.Addr().String(), serve)
	return must(net.Dial("tcp", front.Addr().String())), must(back.Accept())
}
