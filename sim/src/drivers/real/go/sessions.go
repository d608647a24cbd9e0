package main

import (
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// How long a new client waits for its first member, which may be down.
const pinTimeout = time.Second

// sessions reports what the client's KeepAlive and Watch deliver. It does not end a stream when the
// client gives up, since keel-sim would resume it, and so hide the loss.
type sessions struct {
	*forwarder
	pb.UnimplementedWatchServer
	first     string
	endpoints []string
}

// pinnedClient knows one member until unpin gives it all, which leaves open streams where they are.
// Otherwise chance would decide how many sessions a fault hits.
func (s *sessions) pinnedClient() (client *clientv3.Client, unpin func()) {
	client = newClient(s.first)
	unpin = sync.OnceFunc(func() { client.SetEndpoints(s.endpoints...) })
	time.AfterFunc(pinTimeout, unpin)
	return client, unpin
}

// LeaseKeepAlive reads only the first request: the client decides when to renew.
func (s *sessions) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	client, unpin := s.pinnedClient()
	defer client.Close()
	for renewed := range must(client.KeepAlive(stream.Context(), clientv3.LeaseID(request.ID))) {
		unpin()
		if err := stream.Send(&pb.LeaseKeepAliveResponse{ID: request.ID, TTL: renewed.TTL}); err != nil {
			return err
		}
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{ID: request.ID, TTL: 0})
}

func (s *sessions) Watch(stream pb.Watch_WatchServer) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	client, unpin := s.pinnedClient()
	defer client.Close()
	create := request.GetCreateRequest()
	watch := client.Watch(stream.Context(), string(create.Key), clientv3.WithRange(string(create.RangeEnd)),
		clientv3.WithRev(create.StartRevision), clientv3.WithCreatedNotify())
	for seen := range watch {
		unpin()
		response := &pb.WatchResponse{
			Header:          &pb.ResponseHeader{Revision: seen.Header.GetRevision()},
			Created:         seen.Created,
			Canceled:        seen.CompactRevision != 0,
			CompactRevision: seen.CompactRevision,
		}
		for _, event := range seen.Events {
			response.Events = append(response.Events, (*mvccpb.Event)(event))
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
	<-stream.Context().Done()
	return nil
}
