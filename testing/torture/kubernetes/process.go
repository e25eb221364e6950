package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// supervisor starts programs, and fails the run if one exits by itself.
type supervisor struct {
	dir  string
	fail func(error)

	mutex   sync.Mutex
	started []*process
}

type process struct {
	command *exec.Cmd
	killed  atomic.Bool
	exited  chan struct{}
}

// start appends the program's output to NAME.log.
func (s *supervisor) start(name, program string, arguments ...string) (*process, error) {
	log, err := os.OpenFile(filepath.Join(s.dir, name+".log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	command := exec.Command(program, arguments...)
	command.Stdout, command.Stderr = log, log
	// An inherited environment could name a proxy or another cluster. GOGC trades memory for processor time.
	command.Env = []string{"GOGC=400"}
	// In its own session, the child does not get Ctrl-C, and Linux schedules it like a separate service. The kernel
	// kills it if this program crashes.
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		return nil, err
	}
	p := &process{command: command, exited: make(chan struct{})}
	s.mutex.Lock()
	s.started = append(s.started, p)
	s.mutex.Unlock()
	go func() {
		defer close(p.exited)
		_ = command.Wait() // ProcessState has the result.
		if !p.killed.Load() || command.ProcessState.Exited() {
			s.fail(fmt.Errorf("%s exited by itself (%v): see %s.log", name, command.ProcessState, name))
		}
	}()
	return p, nil
}

func (s *supervisor) killAll() {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, p := range s.started {
		p.kill()
	}
}

// cpu returns the processor time of each program so far, including killed processes and this one.
func (s *supervisor) cpu() map[string]time.Duration {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	times := map[string]time.Duration{"load": cpuOf(os.Getpid())}
	for _, p := range s.started {
		program := filepath.Base(p.command.Path)
		select {
		case <-p.exited:
			times[program] += p.command.ProcessState.UserTime() + p.command.ProcessState.SystemTime()
		default:
			times[program] += cpuOf(p.command.Process.Pid)
		}
	}
	return times
}

func (p *process) kill() {
	p.killed.Store(true)
	_ = p.command.Process.Kill() // It fails only if the process has exited.
	<-p.exited
}

// residentBytes is 0 after the process has exited.
func (p *process) residentBytes() int64 {
	const residentPages = 24
	return statField(p.command.Process.Pid, residentPages) * int64(os.Getpagesize())
}

func cpuOf(pid int) time.Duration {
	const userTicks, systemTicks, clockTick = 14, 15, 10 * time.Millisecond
	return time.Duration(statField(pid, userTicks)+statField(pid, systemTicks)) * clockTick
}

// statField returns a field of /proc/PID/stat by its number in proc(5), or 0 if there is no such process.
func statField(pid, number int) int64 {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	// Field 2 is the name, in parentheses. It can contain spaces.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= number-3 {
		return 0
	}
	value, _ := strconv.ParseInt(fields[number-3], 10, 64)
	return value
}
