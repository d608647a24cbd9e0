// The row neighbour: a polite client, which puts and gets every 10 ms, beside each kind of rude one.

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func neighbour(servers *cluster) []figure {
	fill(servers.connect(), "/pods/", 5000, podBytes)
	fill(servers.connect(), "/small/", 20_000, 20)
	return []figure{
		{"p99 ms beside 40 lists of 30 MB", beside(servers, 40, listPods)},
		{"p99 ms beside 50 transactions that list", beside(servers, 50, putAndList)},
		{"p99 ms beside 200 puts of 1 MiB", beside(servers, 200, put(1<<20))},
	}
}

func listPods(ctx context.Context, client *clientv3.Client, _ string) error {
	_, err := client.Get(ctx, "/pods/", clientv3.WithPrefix())
	return err
}

func putAndList(ctx context.Context, client *clientv3.Client, key string) error {
	_, err := client.Txn(ctx).Then(clientv3.OpPut(key, ""), clientv3.OpGet("/small/", clientv3.WithPrefix())).Commit()
	return err
}

// beside returns the polite client's p99. That client is a process of its own, or it would wait for the garbage
// collector of the rude ones.
func beside(servers *cluster, callers int, rude call) float64 {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range callers / 10 {
		client := servers.connect()
		for range 10 {
			running.Go(func() {
				for ctx.Err() == nil {
					// The server may refuse it.
					_ = rude(ctx, client, "/rude")
				}
			})
		}
	}
	polite := exec.Command(must(os.Executable()), "-polite-in", servers.dir, "-turn", turn.String(), "-members", fmt.Sprint(*members))
	polite.Stderr = os.Stderr
	printed := must(polite.Output())
	cancel()
	running.Wait()
	// The next callers do not pay for these.
	runtime.GC()
	servers.waitFor(0, func(ctx context.Context, client *clientv3.Client) bool { return put(1)(ctx, client, "first") == nil })
	return must(strconv.ParseFloat(strings.TrimSpace(string(printed)), 64))
}

// bePolite returns its p99. A call that fails counts with the time that it took.
func bePolite(servers *cluster) float64 {
	client, millis := servers.connect(), []float64{}
	must(client.Get(client.Ctx(), "first", clientv3.WithSerializable()))
	for end := time.Now().Add(*turn); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, call := range []call{put(256), get} {
			begun := time.Now()
			if err := call(client.Ctx(), client, "first"); err != nil {
				fmt.Fprintln(os.Stderr, "the polite client:", err)
			}
			millis = append(millis, millisSince(begun))
		}
	}
	return quantile(millis, 0.99)
}
