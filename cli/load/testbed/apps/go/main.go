// Clients on etcd's Go library. application.py describes the commands.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var (
	ttl     = int64(must(strconv.Atoi(os.Getenv("TTL"))))
	timeout = must(time.ParseDuration(os.Getenv("TIMEOUT") + "s"))
)

type client struct {
	*clientv3.Client
	name string
}

func main() {
	clients := map[string]client{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		verb, name := words[0], words[1]
		if verb == "open" {
			clients[name] = connect(name, strings.Split(words[2], ","))
			go clients[name].open()
		} else {
			go clients[name].call(verb, words[2], must(strconv.Atoi(words[3])))
		}
	}
}

func connect(name string, endpoints []string) client {
	config := clientv3.Config{
		Endpoints:   endpoints,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainStreamInterceptor(reportEnds(name))},
	}
	if password := os.Getenv("PASSWORD"); password != "" {
		config.Username, config.Password = "root", password
	}
	return client{must(clientv3.New(config)), name}
}

func (c client) open() {
	lease := must(c.Grant(c.Ctx(), ttl)).ID
	put := must(c.Put(c.Ctx(), "lease/"+c.name, "", clientv3.WithLease(lease)))
	renewals := must(c.KeepAlive(c.Ctx(), lease))
	go c.watch(put.Header.Revision)
	<-renewals
	fmt.Println("opened", c.name)
	for range renewals {
	}
	fmt.Println("error", c.name, "the library has given up the lease")
}

func (c client) watch(revision int64) {
	for response := range c.Watch(c.Ctx(), "/ticks/now", clientv3.WithRev(revision)) {
		if err := response.Err(); err != nil {
			fmt.Println("error", c.name, "watch:", err)
		}
		for _, event := range response.Events {
			fmt.Println("event", c.name, string(event.Kv.Value))
		}
	}
	fmt.Println("error", c.name, "the library has given up the watch")
}

func (c client) call(verb, id string, valueBytes int) {
	ctx, cancel := context.WithTimeout(c.Ctx(), timeout)
	defer cancel()
	operation := clientv3.OpGet(c.name)
	if verb == "put" {
		value := make([]byte, valueBytes)
		must(rand.Read(value))
		operation = clientv3.OpPut(c.name, string(value))
	}
	if _, err := c.Do(ctx, operation); err != nil {
		fmt.Println("error", c.name, verb+":", err)
	} else {
		fmt.Println("ok", c.name, id)
	}
}

// reportEnds reveals the ends of streams, which the library hides by opening new ones.
func reportEnds(name string) grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
		report := grpc.OnFinish(func(err error) { fmt.Println("ended", name, method, err) })
		return open(ctx, desc, conn, method, append([]grpc.CallOption{report}, options...)...)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
