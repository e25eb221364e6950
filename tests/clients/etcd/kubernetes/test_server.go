// Package testserver gives each test of the API server's storage layer a raftmap server. See storage-tests.
package testserver

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
)

// Config has the settings of etcd that the tests change. raftmap has no quota, and a fixed interval of 5 s.
type Config struct {
	QuotaBackendBytes           int64
	WatchProgressNotifyInterval time.Duration
}

// NewTestConfig returns the default settings.
func NewTestConfig(testing.TB) *Config { return &Config{} }

// RunEtcd starts a server that runs until the test ends, and connects to it.
func RunEtcd(t testing.TB, _ *Config) *kubernetes.Client {
	t.Helper()
	endpoints := []string{start(t)}
	client, err := kubernetes.New(clientv3.Config{Endpoints: endpoints, DialTimeout: time.Minute, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	// Some tests count the reads.
	lists := storagetesting.NewKubernetesRecorder(client.Kubernetes)
	client.Kubernetes, client.KV = lists, storagetesting.NewKVRecorder(client.KV, lists)
	return client
}

var etcdAddress = regexp.MustCompile(`etcdctl --endpoints (\S+)`)

// start returns the address of the new server's etcd port.
func start(t testing.TB) string {
	ports := []string{"--port", "0", "--redis-port", "0", "--etcd-port", "0"}
	server := exec.Command(os.Getenv("RAFTMAP_BIN"), append([]string{"dev", "--data", t.TempDir()}, ports...)...)
	output, err := server.StdoutPipe()
	if err == nil {
		server.Stderr = server.Stdout
		err = server.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	})
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if found := etcdAddress.FindStringSubmatch(lines.Text()); found != nil {
			go func() { _, _ = io.Copy(io.Discard, output) }()
			return found[1]
		}
	}
	t.Fatal("raftmap dev has ended without naming its etcd port")
	return ""
}
