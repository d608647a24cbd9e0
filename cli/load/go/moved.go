// The rows whose result does not depend on the client. keel-bench measures them, with a client that takes less of the machine.

package main

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The arguments of keel-bench for each of them.
var movedRows = map[string]string{
	"failover":  "no-leader",
	"large":     "big --keys=250000",
	"neighbour": "neighbour",
	"join":      "join",
	"join-busy": "join",
}

// The processes that keep the servers' cores busy in join-busy.
const busyProcesses = 4

func runMoved(row string, names, commands []string) {
	if _, err := exec.LookPath("keel-bench"); err != nil || *printsJSON {
		log.Fatalf("keel-bench measures the row %s: put it into PATH, and leave out -json", row)
	}
	beside := &cluster{dir: must(filepath.Abs(must(os.MkdirTemp(".", "data"))))}
	defer beside.remove()
	bench := exec.Command("keel-bench", strings.Fields(fmt.Sprintf(
		"%s --members=%d --rounds=%d --seconds=%.0f --megabytes=%d --server-core=%s",
		movedRows[row], *members, *rounds, max(1, turn.Seconds()), *megabytes, *serverCores))...)
	for nth, command := range commands {
		script := filepath.Join(beside.dir, fmt.Sprint("server-", nth))
		check(os.WriteFile(script, []byte("#!/bin/sh\nexec "+withAnyHTTPPort(command)+" \"$@\"\n"), 0o700))
		bench.Args = append(bench.Args, fmt.Sprintf("--server=%s=%s", strings.ReplaceAll(names[nth], "/", "_"), script))
	}
	if row == "join-busy" {
		for range busyProcesses {
			beside.spawn("sh", "-c", "while :; do :; done")
		}
	}
	bench.Stdout, bench.Stderr = os.Stdout, os.Stderr
	check(bench.Run())
}

// withAnyHTTPPort lets the kernel choose the port of {http}, which nobody calls.
func withAnyHTTPPort(command string) string {
	return strings.NewReplacer("https://{http}", "http://127.0.0.1:0", "{http}", "127.0.0.1:0").Replace(command)
}
