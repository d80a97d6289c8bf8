package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// [lastValues] lets a case replace a flag of these command lines.
const (
	workerLoad  = "plan workers --rate 2000 --duration 150ms --utilization 0.7 --slots 20 --backlog 600000 "
	storageLoad = "plan storage --rate 20000 --bytes 1000 --days 7 --replicas 3 --groups 6 --replay-mbps 200 "
)

// lastValues splits a command line, and keeps only the last of each repeated flag.
func lastValues(line string) []string {
	parts := strings.Split(line, " --")
	name := func(part string) string { return part[:strings.IndexAny(part+" ", " =")] }
	var kept []string
	for i, part := range parts {
		if !slices.ContainsFunc(parts[i+1:], func(later string) bool { return name(later) == name(part) }) {
			kept = append(kept, part)
		}
	}
	return strings.Fields(strings.Join(kept, " --"))
}

func TestCapacityEstimates(t *testing.T) {
	t.Parallel()
	for args, want := range map[string][]string{
		workerLoad:                               {"300 busy slots", "429 slots in 22 processes", "2,933/s", "drained in 643 s", "Assumes"},
		workerLoad + "-o json":                   {`"busy_slots": 300,`, `"slots": 429,`, `"processes": 22,`, `"capacity_per_second": 2933.33`, `"drain_seconds": 643,`},
		workerLoad + "--utilization 70%":         {"429 slots"},
		workerLoad + "--utilization 1":           {"15 processes", "never", " 1 worker process is missing"},
		workerLoad + "--processes 12":            {"1,600/s", "never", " 4 worker processes are missing", "add 10 "},
		workerLoad + "--processes 12 -o json":    {`"drain_seconds": null`, `"never": true`, `"missing_processes": 4,`, `"current_processes": 12,`},
		workerLoad + "--processes 0 --backlog 0": {"never", " 16 worker"},
		workerLoad + "--processes 16 -o json":    {`"drain_seconds": 4500,`, `"missing_processes": 0,`},
		workerLoad + "--processes 30":            {"Running   30 processes\n", "in 300 s"},
		workerLoad + "--backlog 0 -o json":       {`"drain_seconds": 0,`, `"never": false`},

		// These lie exactly on a boundary, which floats can miss.
		"plan workers --rate 21 --duration 1s --slots 10":                   {"30 slots in 3 processes"},
		"plan workers --rate 100 --duration 70ms --utilization 1":           {" 7 slots", "never"},
		"plan workers --rate 0.3 --duration 10s --processes 3":              {"never", " 1 worker"},
		"plan workers --rate 0.2 --duration 10s --processes 3 --backlog 10": {"in 100 s"},

		storageLoad:                                      {"1.73 TB a day", "36.3 TB", "120 MB/s", "16.8 h", "18.7 h", "Assumes"},
		storageLoad + "-o json":                          {`"bytes_per_day": 1728000000000,`, `"stored_bytes": 36288000000000,`, `"read_bytes_per_second": 120000000,`, `"replay_seconds": 60480,`},
		storageLoad + "--replay-mbps 20":                 {"Replay    7 days", "Catch-up  never"},
		"plan storage --rate 1 --bytes 999.9 --days 0.5": {"(1 kB/s)", "43.2 MB"},
	} {
		t.Run(args, func(t *testing.T) {
			out, err := run(t, lastValues(args)...)
			livetest.Check(t, err)
			wantContains(t, out, want...)
		})
	}
}

func TestCapacityErrorsNameFlagValueAndRemedy(t *testing.T) {
	t.Parallel()
	cases := map[string]string{
		"plan workers":                              "--duration is required: give",
		"plan storage":                              "--days is required: give",
		"plan disks":                                "unknown command",
		workerLoad + "--utilization 70":             "such as 0.7 or 70%",
		workerLoad + "--utilization 0":              "above 0",
		workerLoad + "--duration 150":               "with a unit",
		workerLoad + "--duration 0s":                "positive",
		workerLoad + "--slots 0":                    "from 1 to",
		workerLoad + "--slots 2.5":                  "whole number",
		workerLoad + "--rate 1e12 --duration 9999h": "1e12 slots: check",
		workerLoad + "--rate 1 --processes 1 --slots 1 --backlog 1e12": "292 years: check",
		storageLoad + "--days 1e12":                                    "1,000 PB: check",
		storageLoad + "--replay-mbps 0.0001":                           "292 years: give",
	}
	for load, flags := range map[string]string{
		workerLoad:  "rate duration utilization slots backlog processes",
		storageLoad: "rate bytes days replicas groups replay-mbps",
	} {
		for flag := range strings.FieldsSeq(flags) {
			for _, value := range []string{"NaN", "Inf", "-1", "1e999", "9223372036854775808", "2,000", ""} {
				cases[load+"--"+flag+"="+value] = "--" + flag + ` "` + value + `": give`
			}
		}
	}
	for args, want := range cases {
		if out, err := run(t, lastValues(args)...); err == nil || out != "" || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v and %q, want %q", args, err, out, want)
		}
	}
}
