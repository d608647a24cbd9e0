// Package embed replaces etcd's package of that name in Kubernetes' tests. It starts the program etcd from PATH, so
// the tests contain no server of their own. A test that needs a setting which is missing here does not compile.
package embed

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	UnsafeNoFsync                         bool
	WatchProgressNotifyInterval           time.Duration
	ClientTLSInfo                         plaintext
	ZapLoggerBuilder                      any
}

type plaintext struct{}

func (plaintext) ClientConfig() (*tls.Config, error) { return nil, nil }

func NewConfig() *Config { return &Config{Name: "default"} }

// NewZapLoggerBuilder ignores the logger, since the program logs to the test's standard error.
func NewZapLoggerBuilder(any) any { return nil }

func (config *Config) InitialClusterFromName(name string) string {
	return name + "=" + config.AdvertisePeerUrls[0].String()
}

func (config *Config) ClientURLs() []string { return texts(config.AdvertiseClientUrls) }

func (config *Config) flags() []string {
	list := func(urls []url.URL) string { return strings.Join(texts(urls), ",") }
	return []string{
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--initial-cluster=" + config.InitialCluster,
		"--listen-peer-urls=" + list(config.ListenPeerUrls),
		"--initial-advertise-peer-urls=" + list(config.AdvertisePeerUrls),
		"--listen-client-urls=" + list(config.ListenClientUrls),
		"--advertise-client-urls=" + list(config.AdvertiseClientUrls),
		"--watch-progress-notify-interval=" + config.WatchProgressNotifyInterval.String(),
		fmt.Sprintf("--unsafe-no-fsync=%t", config.UnsafeNoFsync),
		"--log-level=error",
	}
}

func texts(urls []url.URL) (all []string) {
	for _, each := range urls {
		all = append(all, each.String())
	}
	return all
}

type Etcd struct{ Server *Process }

func StartEtcd(config *Config) (*Etcd, error) {
	command := exec.Command("etcd", config.flags()...)
	command.Stderr = os.Stderr
	if err := command.Start(); err != nil {
		return nil, err
	}
	process := &Process{config, command, make(chan struct{}), make(chan struct{}), make(chan error)}
	go process.awaitHealth()
	go process.awaitExit()
	return &Etcd{process}, nil
}

func (etcd *Etcd) Close() { etcd.Server.Stop() }

func (etcd *Etcd) Err() <-chan error { return etcd.Server.errors }

type Process struct {
	config        *Config
	command       *exec.Cmd
	ready, exited chan struct{}
	errors        chan error
}

func (process *Process) Cluster() *Config { return process.config }

func (process *Process) ReadyNotify() <-chan struct{} { return process.ready }

func (process *Process) Stop() {
	// The signal fails only if the process has already exited.
	_ = process.command.Process.Signal(syscall.SIGTERM)
	<-process.exited
}

func (process *Process) awaitHealth() {
	for !isHealthy(process.config.ClientURLs()[0]) {
		time.Sleep(10 * time.Millisecond)
	}
	close(process.ready)
}

// A crash panics, so that it fails the test even if the test has stopped listening for errors.
func (process *Process) awaitExit() {
	err := process.command.Wait()
	if err != nil && process.command.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		panic(fmt.Errorf("etcd failed: %w", err))
	}
	close(process.errors)
	close(process.exited)
}

func isHealthy(endpoint string) bool {
	response, err := http.Get(endpoint + "/health")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}
