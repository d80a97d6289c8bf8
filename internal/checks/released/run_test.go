package released

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// compiling admits one build at a time. Concurrent builds would each compile the packages that the cache lacks.
var compiling sync.Mutex

// compile runs a subcommand of go in tree.
func compile(t *testing.T, tree, subcommand string, args ...string) error {
	compiling.Lock()
	defer compiling.Unlock()
	cmd := exec.CommandContext(t.Context(), "go", append([]string{subcommand, "-trimpath", "-buildvcs=false"}, args...)...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = tree, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the code does not compile: %w\n%s", err, &stderr)
	}
	return nil
}

// faults builds and runs the suite in tree, and returns all that is wrong with the results.
func (s suite) faults(t *testing.T, tree string, listed []difference, buildFlags ...string) []error {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "suite.test")
	args := slices.Concat(buildFlags, []string{"-c", "-vet=off", "-ldflags=-s -w", "-o", binary, "./" + s.buildDir()})
	if err := compile(t, tree, "test", args...); err != nil {
		return []error{err}
	}
	dir := filepath.Join(tree, s.dir)
	var faults []error
	var unlisted []string
	for _, test := range s.tests {
		i := slices.IndexFunc(listed, func(d difference) bool { return d.dir == s.dir && d.test == test })
		if i < 0 {
			unlisted = append(unlisted, test)
			continue
		}
		// It runs alone, because its failure may end the process.
		faults = append(faults, listed[i].faults(execute(t, dir, binary, test))...)
		t.Logf("%s may differ. The wrong result was: %s", test, listed[i].wrongResult)
	}
	if len(unlisted) > 0 {
		faults = append(faults, execute(t, dir, binary, unlisted...).faults(unlisted)...)
	}
	return faults
}

// action is the kind of an event of test2json.
type action string

const (
	passed  action = "pass"
	failed  action = "fail"
	skipped action = "skip"
)

// run is what one process of tests reported.
type run struct {
	results map[string]action
	output  map[string]string // by top-level test; "" has the rest
	exit    error
}

func execute(t *testing.T, dir, binary string, tests ...string) run {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "tool", "test2json", binary, "-test.v=test2json", "-test.paniconexit0",
		"-test.parallel=3", "-test.timeout=90m", "-test.run=^("+strings.Join(tests, "|")+")$")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	start := time.Now()
	out, err := cmd.Output()
	t.Logf("%d run in %.1f s", len(tests), time.Since(start).Seconds())
	r := run{results: map[string]action{}, output: map[string]string{}, exit: err}
	for line := range bytes.Lines(out) {
		var event struct {
			Action       action
			Test, Output string
		}
		check(t, json.Unmarshal(line, &event))
		test, _, _ := strings.Cut(event.Test, "/")
		r.output[test] += event.Output
		if event.Test != "" && (event.Action == passed || event.Action == failed || event.Action == skipped) {
			r.results[event.Test] = event.Action
		}
	}
	return r
}

// faults requires that each of the tests has passed, and that the process has succeeded.
func (r run) faults(tests []string) []error {
	var faults []error
	for _, test := range tests {
		switch r.results[test] {
		case failed:
			faults = append(faults, fmt.Errorf("%s fails:\n%s", test, r.output[test]))
		case "":
			faults = append(faults, fmt.Errorf("%s did not finish:\n%s", test, r.output[test]))
		}
	}
	for _, test := range slices.Sorted(maps.Keys(r.results)) {
		if r.results[test] == skipped {
			faults = append(faults, fmt.Errorf("%s was skipped", test))
		}
	}
	if r.exit != nil {
		faults = append(faults, fmt.Errorf("the process failed: %w\n%s", r.exit, r.output[""]))
	}
	return faults
}
