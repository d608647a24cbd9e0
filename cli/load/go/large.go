// The row large: maintenance of a store with many keys.

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each has two versions, so a compaction removes half of the store.
const largeKeys = 250_000

func large(servers *cluster) []figure {
	client := servers.connect()
	for range 2 {
		fill(client, "/keys/", largeKeys, 256)
	}
	ctx, statm := client.Ctx(), fmt.Sprintf("/proc/%d/statm", servers.processes[0].Process.Pid)
	revision, pageMB := must(client.Get(ctx, "first")).Header.Revision, float64(os.Getpagesize())/1e6
	return []figure{
		{"resident MB", field(statm, 1) * pageMB},
		{"anonymous MB", (field(statm, 1) - field(statm, 2)) * pageMB},
		timed("HashKV", func() { must(client.HashKV(ctx, clientAddress(0), 0)) }),
		timed("a snapshot", func() { must(io.Copy(io.Discard, must(client.SnapshotWithVersion(ctx)).Snapshot)) }),
		timed("a restart after a kill", func() {
			kill(servers.processes[0])
			servers.startMember(0, *members, "existing")
			servers.waitFor(0, func(ctx context.Context, client *clientv3.Client) bool { return get(ctx, client, "") == nil })
		}),
		timed("a compaction", func() { must(servers.connect().Compact(ctx, revision, clientv3.WithCompactPhysical())) }),
	}
}

func timed(name string, work func()) figure {
	begun := time.Now()
	work()
	return figure{"seconds for " + name, time.Since(begun).Seconds()}
}
