package programs

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/saga/sagatest"
)

type logRecorder struct {
	testing.TB
	lines []string
}

func (r *logRecorder) Log(args ...any)                 { r.lines = append(r.lines, fmt.Sprint(args...)) }
func (r *logRecorder) Logf(format string, args ...any) { r.Log(fmt.Sprintf(format, args...)) }

// The scenario passes with ee8c4b46, which logs nothing. Before that release, a scenario had to begin with a start event.
func TestScenarioLogsThatAnEarlierPaymentCounts(t *testing.T) {
	t.Parallel()
	log := &logRecorder{TB: t}
	sagatest.For(log, dunning).
		In("payment-1").Given(Paid{"giro7"}).
		In("account-giro7").When(Overdrawn{}).ThenSendsTo("giro7", Settle{})
	if !slices.ContainsFunc(log.lines, func(line string) bool {
		return strings.Contains(line, "giro7") && strings.Contains(line, "CountEarlier") && strings.Contains(line, "IgnoreEarlier")
	}) {
		t.Errorf("got the log %q, want a line with the instance and both declarations", log.lines)
	}
}
