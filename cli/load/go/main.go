// Compares keel and etcd under load from etcd's own client, as most programs use it.
//
//	go run . KEEL ETCD
//
// Each server runs alone on core 0 with a new directory below the current one, in turns with the other.
// Pin this program to another core. It prints the medians as a table.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	rounds    = 3
	turn      = 3 * time.Second
	clientURL = "http://127.0.0.1:23790"
	peerURL   = "http://127.0.0.1:23800"
)

type call func(client *clientv3.Client, key string) error

type row struct {
	name    string
	callers int
	call    call
}

var rows = []row{
	{"100 callers put 256 bytes", 100, put(256)},
	{"one caller puts 256 bytes", 1, put(256)},
	{"10 callers put 64 KiB", 10, put(64 << 10)},
	{"100 callers compare and put", 100, compareAndPut},
	{"1,000 callers read a key, linearizable", 1000, get},
}

func put(size int) call {
	value := make([]byte, size)
	rand.Read(value)
	text := string(value)
	return func(client *clientv3.Client, key string) error {
		_, err := client.Put(context.Background(), key, text)
		return err
	}
}

func compareAndPut(client *clientv3.Client, key string) error {
	always := clientv3.Compare(clientv3.Version(key), ">", -1)
	_, err := client.Txn(context.Background()).If(always).Then(clientv3.OpPut(key, "value")).Commit()
	return err
}

func get(client *clientv3.Client, _ string) error {
	_, err := client.Get(context.Background(), "first")
	return err
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("name the programs: KEEL ETCD")
	}
	fmt.Println("| work | figure | keel | etcd | better by |\n|---|---|---|---|---|")
	for _, row := range rows {
		// For each server, the figures of its turns.
		var rates, p99s, p999s [2][]float64
		for range rounds {
			for at, program := range os.Args[1:] {
				millis := measure(program, row)
				rates[at] = append(rates[at], float64(len(millis))/turn.Seconds())
				p99s[at] = append(p99s[at], quantile(millis, 0.99))
				p999s[at] = append(p999s[at], quantile(millis, 0.999))
			}
		}
		keel, etcd := medians(rates)
		fmt.Printf("| %s | calls/s | %.0f | %.0f | %.1f× |\n", row.name, keel, etcd, keel/etcd)
		keel, etcd = medians(p99s)
		fmt.Printf("| | p99 ms | %.1f | %.1f | %.1f× |\n", keel, etcd, etcd/keel)
		keel, etcd = medians(p999s)
		fmt.Printf("| | p99.9 ms | %.1f | %.1f | %.1f× |\n", keel, etcd, etcd/keel)
	}
}

// measure runs one turn on a new server, and returns the milliseconds of each call.
func measure(program string, row row) []float64 {
	dir, err := os.MkdirTemp(".", "data")
	check(err)
	defer os.RemoveAll(dir)
	flags := fmt.Sprintf("--listen-client-urls=%[1]s --advertise-client-urls=%[1]s --listen-peer-urls=%[2]s "+
		"--initial-advertise-peer-urls=%[2]s --initial-cluster=default=%[2]s", clientURL, peerURL)
	server := exec.Command("taskset", append([]string{"-c", "0", program, "--data-dir", dir}, strings.Fields(flags)...)...)
	check(server.Start())
	defer server.Wait()
	defer server.Process.Kill()

	client, err := clientv3.New(clientv3.Config{Endpoints: []string{clientURL}, Logger: zap.NewNop()})
	check(err)
	defer client.Close()
	// The client waits until the server serves.
	check(put(256)(client, "first"))

	end, millis := time.Now().Add(turn), make([][]float64, row.callers)
	var callers sync.WaitGroup
	for caller := range row.callers {
		callers.Go(func() {
			for nth := 0; time.Now().Before(end); nth++ {
				begun := time.Now()
				check(row.call(client, fmt.Sprintf("key/%d/%d", caller, nth)))
				millis[caller] = append(millis[caller], time.Since(begun).Seconds()*1000)
			}
		})
	}
	callers.Wait()
	return slices.Concat(millis...)
}

func medians(turns [2][]float64) (keel, etcd float64) {
	return quantile(turns[0], 0.5), quantile(turns[1], 0.5)
}

func quantile(values []float64, share float64) float64 {
	slices.Sort(values)
	return values[int(share*float64(len(values)-1))]
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
