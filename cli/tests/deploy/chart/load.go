// A writer and a watcher for each list of endpoints, with etcd's own client as applications use it.
//
//	load NAME=ENDPOINT,ENDPOINT... ...
//
// GET :8080/report compares what was acknowledged with what the cluster holds and the watchers have seen. It prints a
// line for each client, and starts the counts anew. With ROOT_PASSWORD the clients log in; with TLS_DIR they use its
// tls.crt, tls.key and ca.crt.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	etcd "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	pause = 100 * time.Millisecond
	// A write that takes longer has failed. None is sent again.
	timeout = 10 * time.Second
	// For a report: longer than a stale name lives, and than the client waits between two dials.
	patience = 150 * time.Second
)

type load struct {
	name, prefix string
	client       *etcd.Client

	sync.Mutex
	kept                 []string // acknowledged, and not yet reported as lost
	seen                 map[string]bool
	acknowledged, failed int
	disordered           int
	slowest              time.Duration
}

func main() {
	var loads []*load
	for _, arg := range os.Args[1:] {
		name, endpoints, _ := strings.Cut(arg, "=")
		prefix := fmt.Sprintf("/load/%s/%d/", name, time.Now().Unix())
		l := &load{name: name, prefix: prefix, client: connect(endpoints), seen: map[string]bool{}}
		go l.watch(l.list().Header.Revision)
		go l.write()
		loads = append(loads, l)
	}
	http.HandleFunc("/report", func(w http.ResponseWriter, _ *http.Request) {
		for _, l := range loads {
			fmt.Fprintln(w, l.report())
		}
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}

func connect(endpoints string) *etcd.Client {
	config := etcd.Config{
		Endpoints:            strings.Split(endpoints, ","),
		DialTimeout:          timeout,
		DialKeepAliveTime:    10 * time.Second,
		DialKeepAliveTimeout: 5 * time.Second,
		Logger:               zap.NewNop(),
	}
	if password := os.Getenv("ROOT_PASSWORD"); password != "" {
		config.Username, config.Password = "root", password
	}
	if dir := os.Getenv("TLS_DIR"); dir != "" {
		files := transport.TLSInfo{CertFile: dir + "/tls.crt", KeyFile: dir + "/tls.key", TrustedCAFile: dir + "/ca.crt"}
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			log.Fatal(err)
		}
	}
	for {
		client, err := etcd.New(config)
		if err == nil {
			return client
		}
		log.Print("connect: ", err)
		time.Sleep(time.Second)
	}
}

func (l *load) write() {
	for n := 0; ; n++ {
		key, start := fmt.Sprint(l.prefix, n), time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		_, err := l.client.Put(ctx, key, "")
		cancel()
		l.Lock()
		if err == nil {
			l.acknowledged++
			l.kept = append(l.kept, key)
			l.slowest = max(l.slowest, time.Since(start))
		} else {
			l.failed++
			log.Printf("%s: put after %v: %v", l.name, time.Since(start), err)
		}
		l.Unlock()
		time.Sleep(pause)
	}
}

// As Kubernetes does, it lists again only if the revision is compacted.
func (l *load) watch(revision int64) {
	for ; ; time.Sleep(pause) {
		ctx, cancel := context.WithCancel(etcd.WithRequireLeader(context.Background()))
		for response := range l.client.Watch(ctx, l.prefix, etcd.WithPrefix(), etcd.WithRev(revision+1)) {
			if err := response.Err(); err != nil {
				log.Printf("%s: watch: %v", l.name, err)
			}
			if response.CompactRevision != 0 {
				revision = l.catchUp()
			}
			l.Lock()
			for _, event := range response.Events {
				if event.Kv.ModRevision <= revision {
					l.disordered++
				}
				revision, l.seen[string(event.Kv.Key)] = event.Kv.ModRevision, true
			}
			l.Unlock()
		}
		cancel()
	}
}

func (l *load) catchUp() int64 {
	listed := l.list()
	l.Lock()
	defer l.Unlock()
	for _, kv := range listed.Kvs {
		l.seen[string(kv.Key)] = true
	}
	return listed.Header.Revision
}

func (l *load) list() *etcd.GetResponse {
	for ; ; time.Sleep(time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		listed, err := l.client.Get(ctx, l.prefix, etcd.WithPrefix(), etcd.WithKeysOnly())
		cancel()
		if err == nil {
			return listed
		}
		log.Printf("%s: get: %v", l.name, err)
	}
}

func (l *load) report() string {
	// Writes go through again, and one that was under way has ended.
	l.Lock()
	enough := l.acknowledged + 10
	l.Unlock()
	writes := l.eventually(func() bool { return l.acknowledged >= enough })
	if !writes {
		return l.name + " cannot write"
	}
	l.Lock()
	expected := l.kept
	l.kept = nil
	l.Unlock()

	held := map[string]bool{}
	for _, kv := range l.list().Kvs {
		held[string(kv.Key)] = true
	}
	unseen := 0
	l.eventually(func() bool {
		unseen = 0
		for key := range held {
			if !l.seen[key] {
				unseen++
			}
		}
		return unseen == 0
	})

	l.Lock()
	defer l.Unlock()
	lost := 0
	for _, key := range expected {
		if held[key] {
			l.kept = append(l.kept, key)
		} else {
			lost++
		}
	}
	line := fmt.Sprintf("%s acknowledged=%d lost=%d failed=%d unseen=%d disordered=%d slowest=%v",
		l.name, l.acknowledged, lost, l.failed, unseen, l.disordered, l.slowest.Round(time.Millisecond))
	l.acknowledged, l.failed, l.disordered, l.slowest = 0, 0, 0, 0
	return line
}

func (l *load) eventually(holds func() bool) bool {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(pause) {
		l.Lock()
		done := holds()
		l.Unlock()
		if done {
			return true
		}
	}
	return false
}
