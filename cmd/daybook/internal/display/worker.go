package display

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/worker/report"
)

// PrintProcesses prints the processes and the last error of each worker.
func PrintProcesses(out io.Writer, processes []report.Process, now time.Time) error {
	if len(processes) == 0 {
		_, err := PrintLine(out, "no process has reported")
		return err
	}
	w := NewTable(out, "PROCESS", "STATE", "BUILD", "ROLES", "AGE", "LAST SEEN", "LEASES")
	for _, p := range processes {
		leases := MapSlice(p.Leases, func(l report.Lease) string { return fmt.Sprintf("%s v%d/%d", l.Consumer, l.Version, l.Segment) })
		if p.State == report.Alive && slices.ContainsFunc(p.Workers, report.Worker.Failing) {
			p.State += ", failing"
		}
		Printf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", p.ID, p.State, Sanitize(OrDash(cmp.Or(p.Version, p.Build)), 60), FormatList(p.Roles),
			FormatAge(p.Started, now), FormatAge(p.Seen, now), Sanitize(FormatList(leases), 200))
	}
	for _, p := range processes {
		for _, worker := range p.Workers {
			if f := worker.LastError; f != nil {
				cause := string(f.Cause)
				if f.Object != "" {
					cause += ": " + f.Object
				}
				state := "has recovered; it failed " + FormatDue(f.At, now)
				if worker.Failing() {
					state = "began to fail " + FormatDue(worker.FailingSince, now)
				}
				Printf(w, "\n%s: %s %s (%s)\n  %s\n", p.ID, strings.TrimSpace(string(worker.Kind)+" "+worker.Name), state, cause, Sanitize(f.Error, 500))
			}
		}
	}
	return w.Flush()
}
