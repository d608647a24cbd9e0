// The row neighbour: a polite client, which puts and gets every 5 ms, beside each kind of rude one.

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// That of the servers, by default.
const requestTimeoutMillis = 7000

func neighbour(servers *cluster) []figure {
	fill(servers.connect(), "/pods/", 5000, podBytes)
	fill(servers.connect(), "/small/", 20_000, 20)
	return slices.Concat(
		beside(servers, 40, "lists of 30 MB", listPods),
		beside(servers, 50, "transactions that list", putAndList),
		beside(servers, 200, "puts of 1 MiB", put(1<<20)))
}

func listPods(ctx context.Context, client *clientv3.Client, _ string) error {
	_, err := client.Get(ctx, "/pods/", clientv3.WithPrefix())
	return err
}

func putAndList(ctx context.Context, client *clientv3.Client, key string) error {
	_, err := client.Txn(ctx).Then(clientv3.OpPut(key, ""), clientv3.OpGet("/small/", clientv3.WithPrefix())).Commit()
	return err
}

// beside returns the polite client's p99, and the others' rate. That client is a process of its own, or it would wait for the garbage
// collector of the rude ones. Where it may, it also takes their core whenever it needs one.
func beside(servers *cluster, callers int, name string, rude call) []figure {
	var served atomic.Int64
	begun := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range callers / 10 {
		client := servers.connect()
		for range 10 {
			running.Go(func() {
				for ctx.Err() == nil {
					// The server may refuse it.
					if rude(ctx, client, "/rude") == nil {
						served.Add(1)
					}
				}
			})
		}
	}
	polite := exec.Command(must(os.Executable()), "-polite-in", servers.dir, "-members", fmt.Sprint(*members))
	if exec.Command("chrt", "--fifo", "1", "true").Run() == nil {
		polite = exec.Command("chrt", append([]string{"--fifo", "1"}, polite.Args...)...)
	}
	polite.Stderr = os.Stderr
	printed := must(polite.Output())
	rate := float64(served.Load()) / time.Since(begun).Seconds()
	cancel()
	running.Wait()
	// The next callers do not pay for these.
	runtime.GC()
	servers.waitFor(0, func(ctx context.Context, client *clientv3.Client) bool { return put(1)(ctx, client, "first") == nil })
	millis := must(strconv.ParseFloat(strings.TrimSpace(string(printed)), 64))
	return []figure{{fmt.Sprint("p99 ms beside ", callers, " ", name), millis}, {name + ", calls/s", rate}}
}

// bePolite returns its p99. No call waits for another, and one that fails counts as a timeout.
func bePolite(servers *cluster) float64 {
	client, millis, calls := servers.connect(), make([]float64, samplesMin), []call{put(256), get}
	must(client.Get(client.Ctx(), "first", clientv3.WithSerializable()))
	var running sync.WaitGroup
	ticks := time.Tick(2500 * time.Microsecond)
	for nth := range millis {
		<-ticks
		running.Go(func() {
			begun := time.Now()
			if err := calls[nth%2](client.Ctx(), client, "first"); err != nil {
				fmt.Fprintln(os.Stderr, "the polite client:", err)
				millis[nth] = requestTimeoutMillis
			}
			millis[nth] = max(millis[nth], millisSince(begun))
		})
	}
	running.Wait()
	return p99(millis)
}
