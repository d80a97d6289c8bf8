package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// A report lists at most slowestShown tests, and none that took less than slowSeconds.
const (
	slowestShown = 30
	slowSeconds  = 0.5
)

// executeTests runs a go test command line, prints what go test prints, and then lists the slowest tests. If the
// command line asks for another form of output, that output is passed through.
func (d *dev) executeTests(ctx context.Context, dir string, env, argv []string) error {
	if argv[1] != "test" || hasFlag(argv, "v", "json", "list", "bench", "fuzz", "c", "n", "cover", "coverprofile", "coverpkg") {
		return d.execute(ctx, dir, env, argv...)
	}
	report := newTestReport(d.out)
	reporting := *d
	reporting.out = report
	err := reporting.execute(ctx, dir, env, slices.Insert(slices.Clone(argv), 2, "-json")...)
	report.finish()
	return err
}

// hasFlag reports whether args set one of the named flags.
func hasFlag(args []string, names ...string) bool {
	return slices.ContainsFunc(args, func(arg string) bool {
		name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		return strings.HasPrefix(arg, "-") && slices.Contains(names, strings.TrimPrefix(name, "test."))
	})
}

// testEvent is one line of go test -json.
type testEvent struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// testReport turns the output of go test -json into that of go test: one line for a package that passes, and everything
// but the logs of passed tests for any other package.
type testReport struct {
	out     io.Writer
	partial []byte                 // the start of a line whose end has not been written yet
	running map[string]*packageRun // by import path
	seconds map[testName]float64   // of the top-level tests
}

type testName struct{ pkg, test string }

// packageRun holds the output of a package until its result is known.
type packageRun struct {
	kept []string            // the output of ended tests that is printed if the package fails
	open map[string][]string // the output of the tests that have not ended; "" is the package itself
}

func newTestReport(out io.Writer) *testReport {
	return &testReport{out: out, running: map[string]*packageRun{}, seconds: map[testName]float64{}}
}

func (r *testReport) Write(p []byte) (int, error) {
	r.partial = append(r.partial, p...)
	for {
		line, rest, complete := bytes.Cut(r.partial, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		r.partial = rest
		var e testEvent
		if json.Unmarshal(line, &e) != nil {
			fmt.Fprintf(r.out, "%s\n", line)
			continue
		}
		r.add(e)
	}
}

func (r *testReport) add(e testEvent) {
	if e.Package == "" { // output of the compiler
		fmt.Fprint(r.out, e.Output)
		return
	}
	run := r.running[e.Package]
	if run == nil {
		run = &packageRun{open: map[string][]string{}}
		r.running[e.Package] = run
	}
	ended := e.Action == "pass" || e.Action == "skip" || e.Action == "fail"
	switch {
	case e.Action == "output" && !isProgress(e.Output):
		run.open[e.Test] = append(run.open[e.Test], e.Output)
	case ended && e.Test == "":
		run.print(r.out, e.Action != "fail")
		delete(r.running, e.Package)
	case ended:
		run.end(e.Test, e.Action != "fail")
		// The time of a test leaves out its parallel subtests, so the slowest of them stands for it.
		top, _, _ := strings.Cut(e.Test, "/")
		name := testName{e.Package, top}
		r.seconds[name] = max(r.seconds[name], e.Elapsed)
	}
}

// isProgress reports whether go test prints line only with -v.
func isProgress(line string) bool {
	return slices.ContainsFunc([]string{"=== RUN", "=== PAUSE", "=== CONT", "=== NAME", "--- PASS", "--- SKIP"}, func(prefix string) bool {
		return strings.HasPrefix(line, prefix)
	})
}

// end keeps the output of a test, unless the test passed and the output is only its log, which is indented. go test
// assigns a panic or a race report to the test that printed last, which may be one that passes.
func (p *packageRun) end(test string, passed bool) {
	lines := p.open[test]
	delete(p.open, test)
	if passed && !slices.ContainsFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "    ") }) {
		return
	}
	p.kept = append(p.kept, "=== NAME  "+test+"\n")
	p.kept = append(p.kept, lines...)
}

func (p *packageRun) print(out io.Writer, passed bool) {
	own := p.open[""] // ends with the result of the package
	delete(p.open, "")
	if passed {
		fmt.Fprint(out, strings.Join(own[max(len(own)-1, 0):], ""))
		return
	}
	for _, test := range slices.Sorted(maps.Keys(p.open)) {
		p.end(test, false)
	}
	fmt.Fprint(out, strings.Join(p.kept, ""), strings.Join(own, ""))
}

// finish prints the output of interrupted packages, and the slowest tests.
func (r *testReport) finish() {
	fmt.Fprintf(r.out, "%s", r.partial)
	for _, name := range slices.Sorted(maps.Keys(r.running)) {
		fmt.Fprintf(r.out, "%s did not finish:\n", name)
		r.running[name].print(r.out, false)
	}
	tests := slices.SortedFunc(maps.Keys(r.seconds), func(a, b testName) int {
		return cmp.Or(cmp.Compare(r.seconds[b], r.seconds[a]), cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.test, b.test))
	})
	for i, test := range tests[:min(len(tests), slowestShown)] {
		if r.seconds[test] < slowSeconds {
			break
		}
		if i == 0 {
			fmt.Fprintln(r.out, "Slowest tests:")
		}
		fmt.Fprintf(r.out, "%7.1f s  %s  %s\n", r.seconds[test], strings.TrimPrefix(test.pkg, "github.com/daybook-go/"), test.test)
	}
}
