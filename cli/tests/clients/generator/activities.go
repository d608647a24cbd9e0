// What clients do over gRPC. Each activity has keys of its own.

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Service discovery: many watches, of which few ever fire.
type idleWatches struct{ clients, each int }

func (a idleWatches) prepare() func() {
	key := func(client, n int) string {
		return fmt.Sprintf("discovery/eu-central/team-%04d/service-%04d/", client, n)
	}
	clients := connectMany(a.clients)
	streams := make([]pb.Watch_WatchClient, a.clients)
	parallel(a.clients, func(at int) {
		// `Client.Watch` takes a round trip for each watch, which would be most of a run's time.
		stream, err := pb.NewWatchClient(clients[at].ActiveConnection()).Watch(ctx)
		check("a watch stream", err)
		for n := range a.each {
			prefix := key(at, n)
			create := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
			// `Recv` tells why a stream has ended.
			_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		for range a.each {
			response, err := stream.Recv()
			check("a new idle watch", err)
			expect("a new idle watch is cancelled: "+response.CancelReason, response.Canceled, false)
		}
		streams[at] = stream
	})
	return func() {
		parallel(a.clients, func(at int) {
			clients[at].put(key(at, at%a.each), "address")
			response, err := streams[at].Recv()
			check("an idle watch", err)
			expect("the events of an idle watch", len(response.Events), 1)
		})
	}
}

// Many clients follow one writer.
type fanOut struct{ clients, events, bytes int }

func (a fanOut) prepare() func() {
	var watches []clientv3.WatchChan
	for _, c := range connectMany(a.clients) {
		watches = append(watches, c.watch("feed/"))
	}
	writer := connect()
	return func() {
		for n := range a.events {
			writer.putBatch("feed/", n, 1, a.bytes)
		}
		parallel(a.clients, func(n int) { receive("a busy watch", watches[n], a.events) })
	}
}

// One revision is too large for a message, for several watches of one stream. Another gets small events meanwhile.
type fragments struct{ watches, kilobytes int }

func (a fragments) prepare() func() {
	// On a link of 100 Mbit/s the responses queue up.
	c, writer, keys := connect(withRate(12_500)), connect(), a.kilobytes/100
	watches := make([]clientv3.WatchChan, a.watches)
	for n := range watches {
		prefix := fmt.Sprintf("fragments/%d/", n)
		writer.fill(prefix, keys, 100_000)
		watches[n] = c.watch(prefix, clientv3.WithFragment(), clientv3.WithPrevKV())
	}
	ticks := c.watch("tick")
	return func() {
		writer.deletePrefix("fragments/", a.watches*keys)
		const count = 100
		for range count {
			writer.put("tick", "")
		}
		parallel(a.watches, func(n int) {
			response := <-watches[n]
			check("a watch with fragments", response.Err())
			expect("the events of a revision in fragments", len(response.Events), keys)
		})
		// The last one comes after all fragments, so a loss shows without a timeout.
		writer.put("tick", "")
		for version := int64(1); version <= count+1; {
			response, open := <-ticks
			check("a watch beside fragments", response.Err())
			expect("a watch beside fragments is open", open, true)
			for _, event := range response.Events {
				expect("the next version beside fragments", event.Kv.Version, version)
				version++
			}
		}
	}
}

// Transactions all at once, from a client that uses its watch stream meanwhile.
type burst struct{ txns, puts int }

func (a burst) prepare() func() {
	c := connect()
	return func() {
		parallel(a.txns, func(n int) {
			c.putBatch("burst/", n%10*a.puts, a.puts, 8)
			if n%5 == 0 {
				c.watch(fmt.Sprint("jobs/", n))
			}
		})
	}
}

// Clients queue for a few locks.
type locks struct{ clients, names int }

func (a locks) prepare() func() {
	clients, holders := connectMany(a.clients), make([]atomic.Int32, a.names)
	return func() {
		parallel(a.clients, func(n int) {
			name := n % a.names
			lock := concurrency.NewMutex(clients[n].session, fmt.Sprint("locks/", name))
			check("a contended lock", lock.Lock(ctx))
			expect("the holders of a lock", holders[name].Add(1), 1)
			clients[n].put(fmt.Sprint("guarded/", name), "value")
			holders[name].Add(-1)
			check("an unlock", lock.Unlock(ctx))
		})
	}
}

// Clients move a megabyte each over slow links. One on a fast link does so in between.
type slowLinks struct{ uploads, downloads, kilobytesPerSecond int }

func (a slowLinks) prepare() func() {
	fast, value := connect(), noise(1<<20)
	slow := connectMany(a.uploads+a.downloads, withRate(a.kilobytesPerSecond))
	fast.fill("downloads/", 100, 10_000)
	return func() {
		parallel(len(slow)+1, func(n int) {
			switch {
			case n < a.uploads:
				slow[n].put("uploads/slow", value)
			case n < len(slow):
				slow[n].list("downloads/", 0, 100)
			default:
				time.Sleep(500 * time.Millisecond)
				// etcdctl's default, which is less than the slow ones take.
				soon, cancel := context.WithTimeout(ctx, 5*time.Second)
				defer cancel()
				_, err := fast.Put(soon, "uploads/fast", value)
				check("a put beside slow ones", err)
			}
		})
	}
}

// Many clients poll a few small keys.
type tinyLists struct{ clients, concurrent int }

func (a tinyLists) prepare() func() {
	clients := connectMany(a.clients)
	clients[0].fill("tiny/", 3, 20)
	return func() {
		parallel(a.clients*a.concurrent, func(n int) {
			for range 10 {
				clients[n%a.clients].list("tiny/", 0, 3)
			}
		})
	}
}

// A few clients load a cache.
type largeLists struct {
	clients, megabytes, page int
	gzip                     bool
}

func (a largeLists) prepare() func() {
	clients, keys := connectMany(a.clients, withGzip(a.gzip)), a.megabytes*500
	connect().fill("objects/", keys, 2000)
	return func() {
		parallel(a.clients, func(n int) { clients[n].list("objects/", a.page, keys) })
	}
}

// A write with a large, compressed response.
type largeDelete struct{ megabytes int }

func (a largeDelete) prepare() func() {
	c, keys := connect(withGzip(true)), a.megabytes*4
	connect().fill("blobs/", keys, 250_000)
	return func() {
		expect("the deleted values", len(c.deletePrefix("blobs/", keys, clientv3.WithPrevKV()).PrevKvs), keys)
	}
}

// Snapshots of the whole store.
type backups struct{ clients, megabytes int }

func (a backups) prepare() func() {
	clients := connectMany(a.clients)
	clients[0].fill("records/", a.megabytes*100, 10_000)
	return func() {
		parallel(a.clients, func(n int) {
			stream, err := clients[n].Snapshot(ctx)
			check("a backup's start", err)
			file, err := io.ReadAll(stream)
			check("a backup", err)
			expect("a backup holds the store", len(file) > a.megabytes*1_000_000, true)
			sum := sha256.Sum256(file[:len(file)-sha256.Size])
			expect("a backup ends with its checksum", bytes.HasSuffix(file, sum[:]), true)
		})
	}
}

// An inventory of small keys, which stays for the restart or is deleted at once.
type manyKeys struct {
	thousands int
	deleted   bool
}

func (a manyKeys) prepare() func() {
	const prefix, writers, batch = "assets/eu-central/warehouses/north/shelves/all/item-", 10, 100
	c := connect()
	return func() {
		parallel(writers, func(writer int) {
			for n := range a.thousands {
				c.putBatch(prefix, (n*writers+writer)*batch, batch, 8)
			}
		})
		if a.deleted {
			c.deletePrefix(prefix, a.thousands*writers*batch)
		}
	}
}

// A store of constant size, which is overwritten and compacted again and again.
type overwrites struct{ keys, bytes, rounds int }

func (a overwrites) prepare() func() {
	const parts = 4
	c := connect()
	return func() {
		for n := range a.rounds * parts {
			c.fill(fmt.Sprintf("constant/%d/", n%parts), a.keys/parts, a.bytes)
			newest, err := c.Get(ctx, "constant/")
			check("a read of the revision", err)
			_, err = c.Compact(ctx, newest.Header.Revision, clientv3.WithCompactPhysical())
			check("a compaction", err)
		}
	}
}
