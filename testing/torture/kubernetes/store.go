package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	storeServers = 3
	storePorts   = 3 * storeServers
	restartDelay = time.Second
	// killDelayMax spreads the kills over the time that the writers' requests take after a tick.
	killDelayMax = 20 * time.Millisecond
)

// store is the raftmap cluster.
type store struct {
	program    string
	firstPort  int
	supervisor *supervisor
	servers    [storeServers]atomic.Pointer[process]
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func (s *store) name(server int) string        { return fmt.Sprintf("raftmap-%d", server+1) }
func (s *store) dataDir(server int) string     { return filepath.Join(s.supervisor.dir, s.name(server)) }
func (s *store) etcdAddress(server int) string { return loopback(s.firstPort + 3*server + 2) }

func (s *store) endpoints() string {
	var urls []string
	for server := range storeServers {
		urls = append(urls, "http://"+s.etcdAddress(server))
	}
	return strings.Join(urls, ",")
}

func (s *store) start(ctx context.Context) error {
	var members []string
	for server := range storeServers {
		port := s.firstPort + 3*server
		members = append(members, fmt.Sprintf("--member=%d=%s,%s", server+1, loopback(port), loopback(port+1)))
	}
	for server := range storeServers {
		arguments := []string{"init", "--cluster", "kubernetes", "--data", s.dataDir(server), "--id", strconv.Itoa(server + 1)}
		if output, err := exec.Command(s.program, append(arguments, members...)...).CombinedOutput(); err != nil {
			return fmt.Errorf("raftmap init: %w: %s", err, output)
		}
		if err := s.serve(server); err != nil {
			return err
		}
	}
	_, err := s.leader(ctx)
	return err
}

func (s *store) serve(server int) error {
	p, err := s.supervisor.start(s.name(server), s.program,
		"serve", "--data", s.dataDir(server), "--insecure", "--etcd-listen", s.etcdAddress(server))
	if err == nil {
		s.servers[server].Store(p)
	}
	return err
}

func (s *store) leader(ctx context.Context) (leader int, err error) {
	err = retry(ctx, "find raftmap's leader", func() error {
		for leader = 0; leader < storeServers; leader++ {
			if s.leads(leader) {
				return nil
			}
		}
		return errors.New("no server reports that it is the leader")
	})
	return leader, err
}

func (s *store) leads(server int) bool {
	client := http.Client{Timeout: 5 * time.Second}
	response, err := client.Post("http://"+s.etcdAddress(server)+"/v3/maintenance/status", "application/json", strings.NewReader("{}"))
	if err != nil {
		return false
	}
	defer response.Body.Close()
	var status struct {
		Header struct {
			MemberID string `json:"member_id"`
		}
		Leader string
	}
	err = json.NewDecoder(response.Body).Decode(&status)
	return err == nil && status.Leader != "" && status.Leader == status.Header.MemberID
}

// killLeaders kills and restarts the leader at the interval, until ctx ends. All servers run when it returns nil.
func (s *store) killLeaders(ctx context.Context, interval time.Duration, stats *stats) error {
	for next := time.Now().Add(interval); sleep(ctx, time.Until(next)); next = next.Add(interval) {
		leader, err := s.leader(ctx)
		if !sleepUntilTick(ctx) {
			break
		}
		if err != nil {
			return err
		}
		time.Sleep(rand.N(killDelayMax))
		s.servers[leader].Load().kill()
		stats.count(kills)
		time.Sleep(restartDelay)
		if err := s.serve(leader); err != nil {
			return err
		}
	}
	return nil
}

// usage describes the memory and the disk space of each server.
func (s *store) usage() string {
	var memory, disk [storeServers]int64
	for server := range storeServers {
		memory[server] = s.servers[server].Load().residentBytes() >> 20
		disk[server] = fileBytes(s.dataDir(server)) >> 20
	}
	return fmt.Sprintf("raftmap's memory %v MiB, disk %v MiB", memory, disk)
}

// fileBytes skips the files that a server deletes meanwhile.
func fileBytes(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			total += info.Size()
		}
		return nil
	})
	return total
}
