package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore"
)

// The stated limits of `daybook import`.
const lineLimit, payloadLimit = 96 << 20, 64 << 20

type seriesRecorded struct {
	List []int
	Map  map[string]int
}

// longLines imports lines at the limits, whose payloads have as many values as fit, and one line beyond the limit.
func longLines(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	temp, err := os.MkdirTemp("", "daybook-line-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	cli, file := filepath.Join(temp, "daybook"), filepath.Join(temp, "line.jsonl")
	pool, err := rig.Database()
	if err = errors.Join(err, buildProgram(ctx, "..", "./cmd/daybook", cli)); err != nil {
		return nil, err
	}
	app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	defer app.Close()
	events := eventstore.NewCatalog(eventstore.TypeOf[seriesRecorded]("series.recorded"))
	daybook.Aggregate(app, aggregate.Define("series", func(n int, _ seriesRecorded) int { return n + 1 }, events))
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	run := func(id string, payload []byte, size int, want string) (peakMiB, seconds float64, _ error) {
		if err := writeLine(file, id, payload, size); err != nil {
			return 0, 0, err
		}
		cmd := exec.CommandContext(ctx, cli, "import", file)
		cmd.Env = append(os.Environ(), databaseVariable(pool))
		start := time.Now()
		output, peakMiB, err := runSampled(cmd)
		if !strings.Contains(output, want) {
			return 0, 0, fmt.Errorf("import %s: got %q and %v, want %q", id, output, err, want)
		}
		fmt.Printf("  %s: %.0f MiB, %.1f s\n", id, peakMiB, time.Since(start).Seconds())
		return peakMiB, time.Since(start).Seconds(), nil
	}
	list := fillPayload(`{"List":[`, `0]}`, func(int) string { return "0," })
	ofList, _, listErr := run("list", list, lineLimit, "Imported 1 event")
	entries := fillPayload(`{"Map":{`, `"":0}}`, func(n int) string { return `"` + strconv.FormatInt(int64(n), 36) + `":0,` })
	ofMap, _, mapErr := run("map", entries, lineLimit, "Imported 1 event")
	ofRefusal, seconds, refusalErr := run("beyond", list, lineLimit+1, "longer than 96 MiB")
	return []ledger.Result{
		{Name: "peak memory in MiB, a line at the limit", Bound: 1024, AtMost: true, Rounds: []float64{max(ofList, ofMap)}},
		{Name: "peak memory in MiB, a line beyond the limit", Bound: 1024, AtMost: true, Rounds: []float64{ofRefusal}},
		{Name: "seconds to refuse a line beyond the limit", Bound: 2, AtMost: true, Rounds: []float64{seconds}},
	}, errors.Join(listErr, mapErr, refusalErr)
}

// fillPayload returns a payload of the largest size, with elements between start and end.
func fillPayload(start, end string, element func(n int) string) []byte {
	payload := append(make([]byte, 0, payloadLimit), start...)
	for n := 0; len(payload)+len(element(n))+len(end) <= payloadLimit; n++ {
		payload = append(payload, element(n)...)
	}
	return append(append(payload, bytes.Repeat([]byte{' '}, payloadLimit-len(payload)-len(end))...), end...)
}

// writeLine writes a file of one line, which spaces fill to size bytes.
func writeLine(path, id string, payload []byte, size int) error {
	line := fmt.Appendf(make([]byte, 0, size+1), `{"stream":"series-%s","type":"series.recorded","data":%s`, id, payload)
	line = append(line, bytes.Repeat([]byte{' '}, size-len(line)-1)...)
	return os.WriteFile(path, append(line, "}\n"...), 0o600)
}

// runSampled runs cmd, and returns its output and its largest resident size. The usage that the kernel reports at the
// exit would include the size of this process.
func runSampled(cmd *exec.Cmd) (output string, peakMiB float64, _ error) {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		return "", 0, err
	}
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case err := <-exited:
			return out.String(), peakMiB, err
		case <-time.After(2 * time.Millisecond):
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)) // empty once the process has ended
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		var kiB float64
		if _, err := fmt.Sscan(rest, &kiB); err == nil {
			peakMiB = kiB / 1024
		}
	}
}
