// Uses a store as Kubernetes' API server does, at a steady rate, and ends at the first error.
//
// For each line of its input it prints the p99 of the updates since the line before, in milliseconds.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	pods, podCount = "/registry/pods/", 2000
	writers        = 10
	// Kubernetes has five minutes, and an hour for events. With less, the store is steady after ten minutes.
	compactionInterval = time.Minute
	eventTTL           = 120
)

var (
	rate = flag.Int("rate", 100, "updates per second")
	ctx  = context.Background()
	etcd *clientv3.Client

	latencies     []time.Duration
	latenciesLock sync.Mutex
)

func main() {
	flag.Parse()
	etcd = must(clientv3.New(clientv3.Config{Endpoints: flag.Args()}))
	for writer := range writers {
		go updatePods(writer)
	}
	go recordEvents()
	go listAndWatch()
	go compact()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		latenciesLock.Lock()
		slices.Sort(latencies)
		fmt.Println(latencies[len(latencies)*99/100].Milliseconds())
		latencies = nil
		latenciesLock.Unlock()
	}
}

func updatePods(writer int) {
	revisions := map[string]int64{}
	for range time.Tick(writers * time.Second / time.Duration(*rate)) {
		key, begun := fmt.Sprint(pods, writer, "/", rand.IntN(podCount/writers)), time.Now()
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revisions[key])
		put := clientv3.OpPut(key, strings.Repeat("p", 2000+rand.IntN(4000)))
		response := must(etcd.Txn(ctx).If(unchanged).Then(put).Else(clientv3.OpGet(key)).Commit())
		if !response.Succeeded {
			log.Fatalf("%s has lost its last update", key)
		}
		revisions[key] = response.Header.Revision
		latenciesLock.Lock()
		latencies = append(latencies, time.Since(begun))
		latenciesLock.Unlock()
	}
}

func recordEvents() {
	for ticks := time.Tick(10 * time.Second / time.Duration(*rate)); ; {
		lease := clientv3.WithLease(must(etcd.Grant(ctx, eventTTL)).ID)
		for range *rate {
			key := fmt.Sprint("/registry/events/", (<-ticks).UnixNano())
			must(etcd.Put(ctx, key, strings.Repeat("e", 700), lease))
		}
	}
}

func listAndWatch() {
	for {
		listed := must(etcd.Get(ctx, pods, clientv3.WithPrefix())).Header.Revision
		watching, cancel := context.WithTimeout(ctx, 30*time.Second)
		from := clientv3.WithRev(listed + 1)
		for response := range etcd.Watch(watching, pods, clientv3.WithPrefix(), clientv3.WithPrevKV(), from) {
			if watching.Err() == nil {
				must(response, response.Err())
			}
		}
		cancel()
	}
}

func compact() {
	for {
		revision := must(etcd.Put(ctx, "compact_rev_key", "")).Header.Revision
		time.Sleep(compactionInterval)
		must(etcd.Compact(ctx, revision))
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
