// What a turn costs the servers.

package main

import (
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The units of Linux's counters.
const (
	sectorKB   = 0.512
	tickMicros = 10_000
)

// startMeter returns the function that ends the measurement, after so many calls.
func startMeter(servers *cluster) func(calls int) []figure {
	unix.Sync()
	begun, cpu, device := time.Now(), cpuMicros(servers), deviceKB(servers.dir)
	return func(calls int) []figure {
		return []figure{
			{"calls/s", float64(calls) / time.Since(begun).Seconds()},
			{"CPU µs each", (cpuMicros(servers) - cpu) / float64(calls)},
			{"device KB each", (deviceKB(servers.dir) - device) / float64(calls)},
		}
	}
}

func cpuMicros(servers *cluster) (sum float64) {
	for _, process := range servers.processes {
		stat := fmt.Sprintf("/proc/%d/stat", process.Process.Pid)
		sum += (field(stat, 13) + field(stat, 14)) * tickMicros
	}
	return sum
}

// deviceKB counts the writes of all processes, because one process's own count lacks the journal.
func deviceKB(dir string) float64 {
	var about unix.Stat_t
	check(unix.Stat(dir, &about))
	return field(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(about.Dev), unix.Minor(about.Dev)), 6) * sectorKB
}

// field reads a number in a file of the kernel, which a tmpfs, for example, does not have.
func field(path string, nth int) float64 {
	text, err := os.ReadFile(path)
	if err != nil {
		return math.NaN()
	}
	return must(strconv.ParseFloat(strings.Fields(string(text))[nth], 64))
}
