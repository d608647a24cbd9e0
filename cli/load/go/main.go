// Compares servers under load from etcd's own client with mutual TLS, as Kubernetes uses it.
//
//	go run . [FLAGS] [NAME=]COMMAND...
//
// The servers take turns. Each turn starts on new directories below the current one. The program prints the medians
// as a table, with the factor by which the first server is better than each other one, unless the turns differ more than
// the servers.
//
// A command gets etcd's flags, unless it names {dir}, {address}, {cert} and {key} itself. {http} is a further
// address, for --listen-client-http-urls.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math"
	"os"
	"slices"
	"strings"
	"time"
)

var (
	rowNames    = flag.String("rows", "put,put-1,put-large,txn,range", "also put-20, range-1 and kubernetes")
	rounds      = flag.Int("rounds", 3, "turns of each server")
	turn        = flag.Duration("turn", 3*time.Second, "length of a turn; kubernetes makes 10,000 writes for each second")
	pace        = flag.Int("pace", 0, "writes a second in kubernetes; 0 is as fast as possible")
	writers     = flag.Int("writers", 100, "writers in kubernetes")
	watches     = flag.Int("watches", 1, "watches of each resource in kubernetes")
	warmUp      = flag.Int("warm-up", 0, "megabytes that are written and compacted before each turn")
	printsJSON  = flag.Bool("json", false, "print a line of JSON for each figure of each turn, and no table")
	members     = flag.Int("members", 1, "members of each cluster")
	serverCores = flag.String("server-cores", "0", "in the format of taskset; pin this program to others")
)

// The least number of calls behind a p99.
const samplesMin = 2000

type figure struct {
	name  string
	value float64
}

var rows = map[string]func(*cluster) []figure{
	"put":        repeated(100, put(256)),
	"put-20":     repeated(20, put(256)),
	"put-1":      repeated(1, put(256)),
	"put-large":  repeated(10, put(64<<10)),
	"txn":        repeated(100, compareAndPut),
	"range":      repeated(1000, get),
	"range-1":    repeated(1, get),
	"kubernetes": kubernetes,
}

func main() {
	flag.Parse()
	selected := strings.Split(*rowNames, ",")
	isUnknown := func(row string) bool { return rows[row] == nil }
	if flag.NArg() == 0 || *rounds < 1 || slices.ContainsFunc(selected, isUnknown) {
		flag.Usage()
		log.Fatal("name the servers, known rows and at least one round")
	}
	var names, commands []string
	for _, server := range flag.Args() {
		name, command, isNamed := strings.Cut(server, "=")
		if !isNamed || strings.ContainsAny(name, " /") {
			name, command = server, server
		}
		names, commands = append(names, name), append(commands, command)
	}
	if !*printsJSON {
		fmt.Printf("| row | figure | %s |\n|---|---|%s\n", strings.Join(names, " | "), strings.Repeat("---|", len(names)))
	}
	for _, row := range selected {
		turns := make([][][]figure, len(commands))
		for round := range *rounds {
			for place := range commands {
				nth := (round + place) % len(commands)
				servers := startCluster(commands[nth])
				turnOver(servers.connect(), *warmUp)
				figures := rows[row](servers)
				servers.remove()
				fmt.Fprintf(os.Stderr, "%s: %s: %.5v\n", row, names[nth], values(figures))
				turns[nth] = append(turns[nth], figures)
			}
		}
		if *printsJSON {
			printJSON(names, turns)
		} else {
			printRow(row, turns)
		}
	}
}

func printJSON(names []string, turns [][][]figure) {
	for nth, name := range names {
		for _, figure := range slices.Concat(turns[nth]...) {
			if !math.IsNaN(figure.value) {
				check(json.NewEncoder(os.Stdout).Encode([]any{name, figure.name, figure.value}))
			}
		}
	}
}

func values(figures []figure) (all []float64) {
	for _, figure := range figures {
		all = append(all, figure.value)
	}
	return all
}

// printRow takes the figures of each turn of each server.
func printRow(row string, turns [][][]figure) {
	for nth, figure := range turns[0][0] {
		first, firstSpread := summary(turns[0], nth)
		fmt.Printf("| %s | %s | %.1f |", row, figure.name, first)
		for _, server := range turns[1:] {
			other, spread := summary(server, nth)
			if max(firstSpread, spread) > math.Abs(other-first) {
				fmt.Printf(" %.1f |", other)
				continue
			}
			factor := other / first
			if strings.HasSuffix(figure.name, "/s") {
				factor = 1 / factor
			}
			fmt.Printf(" %.1f (%.2f×) |", other, factor)
		}
		fmt.Println()
	}
}

// summary returns the median of a figure, and half of its range.
func summary(turns [][]figure, nth int) (median, spread float64) {
	var all []float64
	for _, figures := range turns {
		all = append(all, figures[nth].value)
	}
	return quantile(all, 0.5), (slices.Max(all) - slices.Min(all)) / 2
}

func quantile(values []float64, share float64) float64 {
	slices.Sort(values)
	return values[int(share*float64(len(values)))]
}

func p99(values []float64) float64 {
	if len(values) < samplesMin {
		log.Panicf("a p99 needs %d samples, and has %d: lengthen -turn", samplesMin, len(values))
	}
	return quantile(values, 0.99)
}

func millisSince(begun time.Time) float64 {
	return time.Since(begun).Seconds() * 1000
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
