// The rows in which callers repeat one call.

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type call func(ctx context.Context, client *clientv3.Client, key string) error

func repeated(callers int, call call) func(*cluster) []figure {
	return func(servers *cluster) []figure {
		client := servers.connect()
		check(put(256)(client.Ctx(), client, "first"))
		meter, end, millis := startMeter(servers), time.Now().Add(*turn), make([][]float64, callers)
		var running sync.WaitGroup
		for caller := range callers {
			running.Go(func() {
				for nth := 0; time.Now().Before(end) || nth*callers < samplesMin; nth++ {
					begun := time.Now()
					check(call(client.Ctx(), client, fmt.Sprintf("key/%d/%d", caller, nth)))
					millis[caller] = append(millis[caller], millisSince(begun))
				}
			})
		}
		running.Wait()
		all := slices.Concat(millis...)
		return append(meter(len(all)), figure{"p99 ms", p99(all)})
	}
}

func put(size int) call {
	value := randomText(size)
	return func(ctx context.Context, client *clientv3.Client, key string) error {
		_, err := client.Put(ctx, key, value)
		return err
	}
}

func compareAndPut(ctx context.Context, client *clientv3.Client, key string) error {
	always := clientv3.Compare(clientv3.Version(key), ">", -1)
	_, err := client.Txn(ctx).If(always).Then(clientv3.OpPut(key, "value")).Commit()
	return err
}

func get(ctx context.Context, client *clientv3.Client, _ string) error {
	_, err := client.Get(ctx, "first")
	return err
}

// turnOver takes the servers to where they reuse their files, and leaves the store small.
func turnOver(client *clientv3.Client, megabytes int) {
	value := randomText(1_000_000)
	for nth := range megabytes {
		revision := must(client.Put(client.Ctx(), "first", value)).Header.Revision
		if nth%100 == 99 {
			must(client.Compact(client.Ctx(), revision, clientv3.WithCompactPhysical()))
		}
	}
}

func randomText(size int) string {
	value := make([]byte, size)
	must(rand.Read(value))
	return string(value)
}
