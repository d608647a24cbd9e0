// The row kubernetes: an API server's writes, through the client that it uses. Each resource has its own client, which also
// watches it. That client saturates long before the server, whose ceiling keel-bench's row of this name finds.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writesPerSecond = 10_000
	// Each writer updates so many objects of each resource in turn.
	objectsPerWriter = 40
)

// The resources of consecutive writes: 50% leases, 35% pods and 15% events.
var mix = []int{0, 1, 0, 1, 0, 2, 0, 1, 0, 1, 0, 2, 0, 1, 0, 1, 0, 2, 0, 1}

// Values begin with the nanoseconds since this time.
var epoch = time.Now()

type resource struct {
	prefix string
	// The least and the most bytes of an object.
	least, most int
	client      *clientv3.Client
	lease       clientv3.LeaseID
}

func kubernetes(servers *cluster) []figure {
	events, writers := servers.connect(), *writers
	resources := []resource{
		{"/registry/leases/", 500, 501, servers.connect(), clientv3.NoLease},
		{"/registry/pods/", 5000, 20_000, servers.connect(), clientv3.NoLease},
		{"/registry/events/", 700, 1300, events, must(events.Grant(events.Ctx(), 3600)).ID},
	}
	rate := writesPerSecond
	if *pace > 0 {
		rate = *pace
	}
	order := slices.Repeat(mix, 1+(max(samplesMin, int(turn.Seconds()*float64(rate)))-1)/writers/len(mix))
	var running sync.WaitGroup
	delays, latencies := make([][]float64, len(resources)**watches), make([][]float64, writers)
	for nth := range delays {
		own := slices.DeleteFunc(slices.Clone(order), func(other int) bool { return other != nth%len(resources) })
		resource := resources[nth%len(resources)]
		if nth >= len(resources) {
			// That of another API server.
			resource.client = servers.connect()
		}
		receive := resource.watch(writers * len(own))
		running.Go(func() { delays[nth] = receive() })
	}
	meter, halfway := startMeter(servers), make(chan struct{}, writers)
	for writer := range writers {
		running.Go(func() { latencies[writer] = write(writer, resources, order, halfway) })
	}
	<-halfway
	lists := listAndCompact(resources)
	running.Wait()
	return append(meter(writers*len(order)),
		figure{"write p99 ms", p99(slices.Concat(latencies...))},
		figure{"write median ms", quantile(slices.Concat(latencies...), 0.5)},
		figure{"event p99 ms", p99(slices.Concat(delays...))},
		figure{"lists ms", lists})
}

// watch creates the watch. The returned function waits for its events, and returns their delays.
func (r resource) watch(events int) func() []float64 {
	ctx, cancel := context.WithTimeout(r.client.Ctx(), *turn+patience)
	responses := r.client.Watch(ctx, r.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(),
		clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())
	<-responses
	return func() (millis []float64) {
		defer cancel()
		for len(millis) < events {
			response, isOpen := <-responses
			if !isOpen || response.Canceled {
				log.Panicf("the watch of %s ended after %d of %d events: %v", r.prefix, len(millis), events, response.Err())
			}
			for _, event := range response.Events {
				millis = append(millis, millisSince(epoch.Add(time.Duration(binary.BigEndian.Uint64(event.Kv.Value)))))
			}
		}
		return millis
	}
}

func write(writer int, resources []resource, order []int, halfway chan<- struct{}) (millis []float64) {
	first, revisions, written := time.Now(), map[string]int64{}, make([]int, len(resources))
	value := []byte(randomText(resources[1].most))
	for step := range order {
		begun := time.Now()
		if *pace > 0 {
			// A write that had to wait for the one before it counts from when it was due.
			begun = first.Add(time.Duration(step**writers+writer) * time.Second / time.Duration(*pace))
			if early := time.Until(begun); early > 0 {
				time.Sleep(early)
				begun = time.Now()
			}
		}
		if step == len(order)/2 {
			halfway <- struct{}{}
		}
		nth := order[(step+writer)%len(order)]
		r, object := resources[nth], writer*objectsPerWriter+written[nth]%objectsPerWriter
		key := fmt.Sprintf("%snamespace-%d/object-%d", r.prefix, writer, object)
		binary.BigEndian.PutUint64(value, uint64(begun.Sub(epoch)))
		revisions[key] = r.update(key, string(value[:r.least+object*7919%(r.most-r.least)]), revisions[key])
		millis = append(millis, millisSince(begun))
		written[nth]++
	}
	return millis
}

// update has the two shapes that an API server sends, which are the only ones that kine accepts.
func (r resource) update(key, value string, revision int64) int64 {
	txn := r.client.Txn(r.client.Ctx()).If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
		Then(clientv3.OpPut(key, value, clientv3.WithLease(r.lease)))
	if revision > 0 {
		txn = txn.Else(clientv3.OpGet(key))
	}
	response := must(txn.Commit())
	if !response.Succeeded {
		log.Panicf("%s is not at revision %d", key, revision)
	}
	return response.Header.Revision
}

// listAndCompact returns the milliseconds of the lists. The compaction stays far behind the watches.
func listAndCompact(resources []resource) float64 {
	begun, revisions := time.Now(), []int64{}
	for _, r := range resources {
		listed := must(r.client.Get(r.client.Ctx(), r.prefix, clientv3.WithPrefix(), clientv3.WithLimit(10_000)))
		revisions = append(revisions, listed.Header.Revision)
	}
	millis, client := millisSince(begun), resources[0].client
	must(client.Compact(client.Ctx(), (revisions[0]+int64(*warmUp))/2))
	return millis
}
