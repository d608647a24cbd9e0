// The rows join and join-busy: from the start of a learner until it has all keys.

package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const podBytes = 6000

// join measures beside so many processes that keep the servers' cores busy.
func join(busy int) func(*cluster) []figure {
	return func(servers *cluster) []figure {
		client, keys := servers.connect(), *megabytes*1_000_000/podBytes
		fill(client, "/pods/", keys, podBytes)
		must(client.MemberAddAsLearner(client.Ctx(), []string{peerURL(*members)}))
		for range busy {
			servers.spawn("sh", "-c", "while :; do :; done")
		}
		begun := time.Now()
		servers.startMember(*members, *members+1, "existing")
		servers.waitFor(*members, func(ctx context.Context, learner *clientv3.Client) bool {
			counted, err := learner.Get(ctx, "/pods/", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
			return err == nil && counted.Count == int64(keys)
		})
		return []figure{{"seconds", time.Since(begun).Seconds()}}
	}
}
