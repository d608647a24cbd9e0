// Generates an ordinary workload from a seed, and runs it with etcd's Go client.
//
// A workload is up to three activities at the same time, beside a bystander. It is served if no call fails, every
// result is whole, and at the end each client still has its lock and its watch. The first error ends the
// program with exit code 1.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"time"
)

var (
	seed        = flag.Uint64("seed", 0, "chooses the workload")
	megabytes   = flag.Int("megabytes", 128, "the server's memory limit, with which the workload grows")
	descriptors = flag.Int("descriptors", 1024, "the server's limit of open files")
	grpcAddr    = flag.String("grpc", "", "host:port of a member or a proxy; without it the plan is printed")
	httpAddr    = flag.String("http", "", "host:port of the member, for JSON and health checks")
	timeout     = flag.Duration("timeout", 2*time.Minute, "the deadline of the whole workload")
)

// Ends at the deadline.
var ctx context.Context

// An activity sets up its clients and keys, and returns the load that runs beside the other activities'.
type activity interface {
	prepare() (load func())
}

func main() {
	flag.Parse()
	activities := plan(rand.New(rand.NewPCG(*seed, 0)))
	if *grpcAddr == "" {
		for _, it := range activities {
			fmt.Print(strings.TrimPrefix(fmt.Sprintf("%T%+v ", it, it), "main."))
		}
		return
	}
	// The servers need the CPU more than this program needs to be small.
	debug.SetGCPercent(400)
	var cancel func()
	ctx, cancel = context.WithTimeout(context.Background(), *timeout)
	defer cancel()

	bystander := connect()
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			bystander.probe()
			checkHealth()
		}
	}()
	var loads []func()
	for _, it := range activities {
		loads = append(loads, it.prepare())
	}
	parallel(len(loads), func(n int) { loads[n]() })
	checkClients(bystander)
	// Before the context ends, which the bystander would take for an error.
	os.Exit(0)
}

// The sizes reach up to about what etcd holds within the limit.
func plan(rng *rand.Rand) []activity {
	between := func(least, most int) int { return least + rng.IntN(most-least+1) }
	scaled := func(least, most int) int { return between(least, most) * (*megabytes + 64) / 192 }
	oneIn := func(n int) bool { return rng.IntN(n) == 0 }
	if *megabytes <= 128 && oneIn(10) {
		// More than etcd holds. A member that takes them has to survive them.
		return []activity{manyKeys{thousands: between(600, 900), deleted: oneIn(2)}}
	}
	if oneIn(5) {
		// Alone, since its compactions would end the watches and lists of others.
		bytes := []int{1, 4000, 100_000, 1_400_000}[rng.IntN(4)]
		return []activity{overwrites{keys: min(scaled(10, 40)<<20/bytes, 10_000), bytes: bytes, rounds: between(6, 12)}}
	}
	all := []activity{
		idleWatches{clients: scaled(90, 120), each: between(350, 450)},
		fanOut{clients: scaled(10, 60), events: between(50, 200), bytes: between(100, 4000)},
		fragments{watches: between(3, 4), kilobytes: between(4000, 6000)},
		burst{txns: scaled(400, 800), puts: between(80, 120)},
		locks{clients: scaled(20, 80), names: between(1, 8)},
		slowLinks{uploads: scaled(12, 16), downloads: between(0, 3), kilobytesPerSecond: between(100, 170)},
		tinyLists{clients: scaled(50, 120), concurrent: between(2, 4)},
		largeLists{clients: between(2, 4), megabytes: scaled(2, 8), page: 500 * rng.IntN(2), gzip: oneIn(3)},
		largeDelete{megabytes: scaled(20, 24)},
		backups{clients: between(1, 2), megabytes: scaled(4, 16)},
		jsonCalls{clients: scaled(10, 60), bytes: between(100, 20_000)},
		[]activity{
			leakedConnections{count: min(*descriptors+between(-400, 400), 5000)},
			leakedStreams{count: scaled(500, 3000)},
		}[rng.IntN(2)],
		[]activity{
			leakedWatches{count: scaled(50_000, 150_000)},
			leakedLeases{count: scaled(5000, 50_000)},
		}[rng.IntN(2)],
	}
	// The first activity goes round, so that a few seeds have all.
	first := int(*seed % uint64(len(all)))
	all[0], all[first] = all[first], all[0]
	// With others etcd may run out of memory, and then decides nothing. So each also runs alone in the seeds
	// that the test gives the smaller limit: once through the proxy, and once directly.
	if *seed%6 == 3 || *seed%6 == 4 {
		return all[:1]
	}
	others := all[1:]
	rng.Shuffle(len(others), func(a, b int) { others[a], others[b] = others[b], others[a] })
	return all[:between(2, 3)]
}

func parallel(count int, work func(n int)) {
	var running sync.WaitGroup
	running.Add(count)
	for n := range count {
		go func() {
			defer running.Done()
			work(n)
		}()
	}
	running.Wait()
}

var failure sync.Once

func check(what string, err error) {
	if err != nil {
		failure.Do(func() {
			fmt.Fprintf(os.Stderr, "%s: %v\n", what, err)
			os.Exit(1)
		})
	}
}

func expect[T comparable](what string, got, want T) {
	if got != want {
		check(what, fmt.Errorf("got %v, want %v", got, want))
	}
}
