// What a turn costs the servers.

package main

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The unit of Linux's counters for devices.
const sectorKB = 0.512

// startMeter returns the function that ends the measurement, after so many calls.
func startMeter(servers *cluster) func(calls int) []figure {
	settle()
	cpu, device, memory, begun := cpuMicros(servers), deviceKB(servers.dir), sampleMemory(servers), time.Now()
	return func(calls int) []figure {
		seconds, megabytes := time.Since(begun).Seconds(), memory()
		settle()
		return []figure{
			{"calls/s", float64(calls) / seconds},
			{"CPU µs each", growth(cpu, cpuMicros(servers)) / float64(calls)},
			{"device KB each", (deviceKB(servers.dir) - device) / float64(calls)},
			{"anonymous MB", megabytes},
		}
	}
}

// sampleMemory returns the function that ends the sampling, and gives the mean of a member's anonymous memory. A single
// sample would depend on when the last garbage collection or checkpoint was.
func sampleMemory(servers *cluster) func() float64 {
	end, mean := make(chan struct{}), make(chan float64)
	go func() {
		sum, count, ticks := 0.0, 0.0, time.Tick(100*time.Millisecond)
		for {
			for _, process := range servers.processes {
				sum, count = sum+anonymousMB(process.Process.Pid), count+1
			}
			select {
			case <-ticks:
			case <-end:
				mean <- sum / count
				return
			}
		}
	}()
	return func() float64 {
		close(end)
		return <-mean
	}
}

func anonymousMB(pid int) float64 {
	statm, pageMB := fmt.Sprintf("/proc/%d/statm", pid), float64(os.Getpagesize())/1e6
	return (field(statm, 1) - field(statm, 2)) * pageMB
}

// settle lets the servers and the kernel do the writes that they have put off.
func settle() {
	time.Sleep(250 * time.Millisecond)
	unix.Sync()
}

// cpuMicros returns the CPU time of each server, and of each kernel thread: those complete the servers' I/O.
func cpuMicros(servers *cluster) map[int]float64 {
	pids, micros := kernelThreads(), map[int]float64{}
	for _, process := range servers.processes {
		pids = append(pids, process.Process.Pid)
	}
	for _, pid := range pids {
		var used unix.Timespec
		// The clock that clock_getcpuclockid returns.
		if unix.ClockGettime(int32(^pid<<3|2), &used) == nil {
			micros[pid] = float64(used.Nano()) / 1000
		}
	}
	return micros
}

func kernelThreads() (pids []int) {
	for _, path := range must(filepath.Glob("/proc/[0-9]*/status")) {
		// They are the children of kthreadd. A process that has ended has no status.
		if status, _ := os.ReadFile(path); strings.Contains(string(status), "\nPPid:\t2\n") {
			pids = append(pids, must(strconv.Atoi(filepath.Base(filepath.Dir(path)))))
		}
	}
	return pids
}

func growth(before, after map[int]float64) (sum float64) {
	for pid, micros := range after {
		sum += micros - before[pid]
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
