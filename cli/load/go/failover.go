// The row failover: from a kill of the leader until another member takes a write.

package main

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func failover(servers *cluster) []figure {
	client, leader := servers.connect(), 0
	for member := range *members {
		if status := must(client.Status(client.Ctx(), clientAddress(member))); status.Leader == status.Header.MemberId {
			leader = member
		}
	}
	// A member relies on its peers only once it has heard from them for a while.
	time.Sleep(*turn)
	begun := time.Now()
	kill(servers.processes[leader])
	servers.waitFor((leader+1)%*members, func(ctx context.Context, survivor *clientv3.Client) bool {
		// A write that was forwarded to the dead leader gets no answer.
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		return put(1)(ctx, survivor, "first") == nil
	})
	return []figure{{"seconds", time.Since(begun).Seconds()}}
}
