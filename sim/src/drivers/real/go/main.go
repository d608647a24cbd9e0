// Takes the calls of keel-sim's clients, and makes them through etcd's client with its default settings.
//
//	client ENDPOINT,... LISTEN-ADDRESS SESSION-ADDRESS...
package main

import (
	"context"
	"errors"
	"log"
	"net"
	"os"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// The client's own methods call the retrying stubs that are used here, with this option. The context
// of an incoming call has that call's deadline.
var waitForReady = grpc.WaitForReady(true)

type forwarder struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	client *clientv3.Client
}

func main() {
	endpoints := strings.Split(os.Args[1], ",")
	calls := &forwarder{client: newClient(endpoints...)}
	for member, address := range os.Args[3:] {
		service := &sessions{forwarder: calls, first: endpoints[member], endpoints: endpoints}
		server, listener := grpc.NewServer(), must(net.Listen("tcp", address))
		pb.RegisterLeaseServer(server, service)
		pb.RegisterWatchServer(server, service)
		go func() { log.Fatal(server.Serve(listener)) }()
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, calls)
	pb.RegisterLeaseServer(server, calls)
	log.Fatal(server.Serve(must(net.Listen("tcp", os.Args[2]))))
}

func newClient(endpoints ...string) *clientv3.Client {
	return must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (f *forwarder) Range(ctx context.Context, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	return clientv3.RetryKVClient(f.client).Range(ctx, request, waitForReady)
}

func (f *forwarder) Put(ctx context.Context, request *pb.PutRequest) (*pb.PutResponse, error) {
	return clientv3.RetryKVClient(f.client).Put(ctx, request, waitForReady)
}

func (f *forwarder) DeleteRange(ctx context.Context, request *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return clientv3.RetryKVClient(f.client).DeleteRange(ctx, request, waitForReady)
}

func (f *forwarder) Txn(ctx context.Context, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	return clientv3.RetryKVClient(f.client).Txn(ctx, request, waitForReady)
}

func (f *forwarder) LeaseGrant(ctx context.Context, request *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return clientv3.RetryLeaseClient(f.client).LeaseGrant(ctx, request, waitForReady)
}

// LeaseKeepAlive renews once, since keel-sim opens a stream for each renewal.
func (f *forwarder) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	response := &pb.LeaseKeepAliveResponse{ID: request.ID}
	renewed, err := f.client.KeepAliveOnce(stream.Context(), clientv3.LeaseID(request.ID))
	if err == nil {
		response.TTL = renewed.TTL
	} else if !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return withCode(err)
	}
	return stream.Send(response)
}

// withCode restores the gRPC status that the client has turned into an error of its own.
func withCode(err error) error {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return status.Error(known.Code(), known.Error())
	}
	return err
}
