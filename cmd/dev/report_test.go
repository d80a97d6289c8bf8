package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// reportOf returns what a report prints for events, which arrive one byte at a time.
func reportOf(t *testing.T, events ...testEvent) string {
	t.Helper()
	var in, out strings.Builder
	for _, e := range events {
		if err := json.NewEncoder(&in).Encode(e); err != nil {
			t.Fatal(err)
		}
	}
	report := newTestReport(&out)
	if _, err := io.Copy(report, iotest.OneByteReader(strings.NewReader(in.String()))); err != nil {
		t.Fatal(err)
	}
	report.finish()
	return out.String()
}

func TestReportPrintsFailuresInFull(t *testing.T) {
	t.Parallel()
	output := func(test, text string) testEvent { return testEvent{"output", "p", test, text, 0} }
	result := func(test, action string) testEvent { return testEvent{action, "p", test, "", 0} }
	for name, c := range map[string]struct {
		events []testEvent
		want   string
	}{
		"passed package": {
			[]testEvent{output("TestA", "noise\n"), result("TestA", "pass"), output("", "PASS\n"), output("", "ok  \tp\t1s\n"), result("", "pass")},
			"ok  \tp\t1s\n",
		},
		"failed test": {
			[]testEvent{
				output("", "-test.shuffle 7\n"), output("TestA", "=== RUN   TestA\n"), output("TestA", "    a.go:1: wrong\n"),
				output("TestB", "    b.go:1: fine\n"), output("TestB", "--- PASS: TestB\n"), result("TestB", "pass"),
				output("TestA", "--- FAIL: TestA\n"), result("TestA", "fail"), output("", "FAIL\tp\t1s\n"), result("", "fail"),
			},
			"=== NAME  TestA\n    a.go:1: wrong\n--- FAIL: TestA\n-test.shuffle 7\nFAIL\tp\t1s\n",
		},
		"race report within a passed test": {
			[]testEvent{output("TestA", "WARNING: DATA RACE\n"), output("TestA", "      a.go:1\n"), result("TestA", "pass"), result("", "fail")},
			"=== NAME  TestA\nWARNING: DATA RACE\n      a.go:1\n",
		},
		"timeout": {
			[]testEvent{output("TestA", "    a.go:1: waiting\n"), output("TestA", "panic: test timed out\n"), result("", "fail")},
			"=== NAME  TestA\n    a.go:1: waiting\npanic: test timed out\n",
		},
		"interrupt": {
			[]testEvent{output("TestA", "    a.go:1: waiting\n")},
			"p did not finish:\n=== NAME  TestA\n    a.go:1: waiting\n",
		},
		"compiler error": {
			[]testEvent{{Action: "build-output", Output: "a.go:1: undefined: x\n"}, output("", "FAIL\tp [build failed]\n"), result("", "fail")},
			"a.go:1: undefined: x\nFAIL\tp [build failed]\n",
		},
	} {
		if got := reportOf(t, c.events...); got != c.want {
			t.Errorf("%s: got\n%swant\n%s", name, got, c.want)
		}
	}
}

func TestReportListsTheSlowestTests(t *testing.T) {
	t.Parallel()
	events := []testEvent{{"pass", "p", "TestTable/case", "", 99}, {"pass", "p", "TestTable", "", 0}}
	for i := range 40 {
		events = append(events, testEvent{"pass", "p", fmt.Sprint("Test", i), "", float64(i)})
	}
	got := reportOf(t, append(events, testEvent{Action: "pass", Package: "p"})...)
	const first, last = "Slowest tests:\n   99.0 s  p  TestTable\n   39.0 s  p  Test39\n", "   11.0 s  p  Test11\n"
	if !strings.HasPrefix(got, first) || !strings.HasSuffix(got, last) {
		t.Errorf("got\n%swant\n%s...\n%s", got, first, last)
	}
}
