// A client as services have one: a connection with a session, a lock, and a watch of its configuration.

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

type client struct {
	*clientv3.Client
	session *concurrency.Session
	lock    *concurrency.Mutex
	config  clientv3.WatchChan
}

var connected struct {
	sync.Mutex
	clients []*client
}

func connect(options ...grpc.DialOption) *client {
	etcd, err := clientv3.New(clientv3.Config{
		Endpoints: []string{*grpcAddr}, DialOptions: options, Context: ctx, Logger: zap.NewNop(),
	})
	check("connecting", err)
	c := &client{Client: etcd}
	c.session, err = concurrency.NewSession(etcd)
	check("a new session", err)
	c.lock = concurrency.NewMutex(c.session, fmt.Sprint("owners/", c.session.Lease()))
	check("a free lock", c.lock.Lock(ctx))
	c.config = c.watch("config")
	connected.Lock()
	defer connected.Unlock()
	connected.clients = append(connected.clients, c)
	return c
}

func connectMany(count int, options ...grpc.DialOption) []*client {
	clients := make([]*client, count)
	parallel(count, func(n int) { clients[n] = connect(options...) })
	return clients
}

// Checks that no client has lost what it had established.
func checkClients(writer *client) {
	writer.put("config", "changed")
	parallel(len(connected.clients), func(n int) {
		c := connected.clients[n]
		receive("an established watch", c.config, 1)
		c.probe()
	})
}

// Renews the lease, and checks that the lock is still held.
func (c *client) probe() {
	_, err := c.KeepAliveOnce(ctx, c.session.Lease())
	check("a renewal", err)
	check("a session", c.session.Ctx().Err())
	response, err := c.Txn(ctx).If(c.lock.IsOwner()).Commit()
	check("a small transaction", err)
	expect("a lock is held", response.Succeeded, true)
}

func (c *client) put(key, value string) {
	_, err := c.Put(ctx, key, value)
	check("a put of "+key, err)
}

// Puts the keys with the numbers from `first` on, in one transaction.
func (c *client) putBatch(prefix string, first, count, bytes int) {
	puts, values := make([]clientv3.Op, count), noise(count*bytes)
	for n := range puts {
		puts[n] = clientv3.OpPut(fmt.Sprintf("%s%07d", prefix, first+n), values[n*bytes:][:bytes])
	}
	_, err := c.Txn(ctx).Then(puts...).Commit()
	check("a transaction in "+prefix, err)
}

func (c *client) fill(prefix string, keys, bytes int) {
	batch := max(1, min(100, 500_000/bytes))
	for first := 0; first < keys; first += batch {
		c.putBatch(prefix, first, min(batch, keys-first), bytes)
	}
}

// Lists a prefix that has so many keys; all at once if `page` is zero.
func (c *client) list(prefix string, page, keys int) {
	from, end, count := prefix, clientv3.GetPrefixRangeEnd(prefix), 0
	for {
		response, err := c.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(int64(page)))
		check("a list of "+prefix, err)
		count += len(response.Kvs)
		if !response.More {
			break
		}
		from = string(response.Kvs[len(response.Kvs)-1].Key) + "\x00"
	}
	expect("the keys of "+prefix, count, keys)
}

func (c *client) deletePrefix(prefix string, keys int, options ...clientv3.OpOption) *clientv3.DeleteResponse {
	response, err := c.Delete(ctx, prefix, append(options, clientv3.WithPrefix())...)
	check("a deletion of "+prefix, err)
	expect("the deleted keys of "+prefix, int(response.Deleted), keys)
	return response
}

// Returns once the watch of a prefix is established.
func (c *client) watch(prefix string, options ...clientv3.OpOption) clientv3.WatchChan {
	watch := c.Watch(ctx, prefix, append(options, clientv3.WithPrefix(), clientv3.WithCreatedNotify())...)
	response := <-watch
	check("a new watch of "+prefix, response.Err())
	expect("a watch of "+prefix+" is created", response.Created, true)
	return watch
}

func receive(what string, watch clientv3.WatchChan, events int) {
	count := 0
	for response := range watch {
		check(what, response.Err())
		if count += len(response.Events); count >= events {
			break
		}
	}
	expect("the events of "+what, count, events)
}

// Bytes that cannot be compressed.
func noise(length int) string {
	bytes := make([]byte, length)
	rand.NewChaCha8([32]byte{}).Read(bytes)
	return string(bytes)
}

func withGzip(on bool) grpc.DialOption {
	if !on {
		return grpc.EmptyDialOption{}
	}
	return grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name))
}

func withRate(kilobytesPerSecond int) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		return slowConn{conn, time.Millisecond / time.Duration(kilobytesPerSecond)}, err
	})
}

// gRPC reads and writes at most 32 KiB at a time, so a pause after each call is smooth enough.
type slowConn struct {
	net.Conn
	perByte time.Duration
}

func (c slowConn) Read(bytes []byte) (int, error)  { return c.pause(c.Conn.Read(bytes)) }
func (c slowConn) Write(bytes []byte) (int, error) { return c.pause(c.Conn.Write(bytes)) }

func (c slowConn) pause(bytes int, err error) (int, error) {
	time.Sleep(time.Duration(bytes) * c.perByte)
	return bytes, err
}
