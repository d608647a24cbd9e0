// Clients with a bug. The server may refuse them anything, but must go on serving all others.

package main

import (
	"context"
	"fmt"
	"net"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// A server may also make a leaking client wait, so the leak ends after this time.
const leakTime = 20 * time.Second

// Keeps the garbage collector from closing them.
var leaked []net.Conn

type leakedConnections struct{ count int }

func (a leakedConnections) prepare() func() {
	const preface, emptySettings = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	return leak(a.count, 1, func(int) error {
		conn, err := net.Dial("tcp", *grpcAddr)
		if err == nil {
			leaked = append(leaked, conn)
			_, err = conn.Write([]byte(preface + emptySettings))
		}
		return err
	})
}

type leakedStreams struct{ count int }

func (a leakedStreams) prepare() func() {
	watches := pb.NewWatchClient(dialLeaker())
	return leak(a.count, 1, func(n int) error {
		stream, err := watches.Watch(ctx)
		if err != nil {
			return err
		}
		return addWatches(stream, n, 1)
	})
}

type leakedWatches struct{ count int }

func (a leakedWatches) prepare() func() {
	const batch = 200
	stream, err := pb.NewWatchClient(dialLeaker()).Watch(ctx)
	check("a watch stream", err)
	return leak(a.count/batch, 1, func(n int) error { return addWatches(stream, n*batch, batch) })
}

type leakedLeases struct{ count int }

func (a leakedLeases) prepare() func() {
	leases := pb.NewLeaseClient(dialLeaker())
	return leak(a.count, 100, func(int) error {
		_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
		return err
	})
}

// Takes `count` things, each worker until its first error. Then a new client must be served.
func leak(count, workers int, take func(n int) error) func() {
	return func() {
		leaking, stop := context.WithTimeout(ctx, leakTime)
		defer stop()
		go func() {
			defer stop()
			parallel(workers, func(n int) {
				for n < count && leaking.Err() == nil && take(n) == nil {
					n += workers
				}
			})
		}()
		<-leaking.Done()
		timer := time.AfterFunc(leakTime, func() { check("a new client beside a leak", context.DeadlineExceeded) })
		defer timer.Stop()
		connect()
	}
}

func dialLeaker() *grpc.ClientConn {
	conn, err := grpc.NewClient(*grpcAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	check("connecting", err)
	return conn
}

func addWatches(stream pb.Watch_WatchClient, first, count int) error {
	for n := range count {
		create := &pb.WatchCreateRequest{Key: fmt.Append(nil, "leaked/", first+n)}
		// `Recv` tells why a stream has ended.
		_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	}
	for range count {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return nil
}
