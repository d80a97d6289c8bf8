package parking

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// logged keeps what is logged.
type logged struct{ livetest.LogBuffer }

// with are the lines with a text in them.
func (l *logged) with(text string) (lines []string) {
	for line := range strings.Lines(l.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

const (
	saysParked  = `msg="partition key parked`
	saysStopped = `msg="redrive stopped`
	saysLeftOut = `msg="log lines suppressed: `
)

// leftOut is how many lines were left out, as the log has it.
func (l *logged) leftOut() (n int) {
	for _, line := range l.with(saysLeftOut) {
		some, _ := strconv.Atoi(regexp.MustCompile(`left_out=(\d+)`).FindStringSubmatch(line)[1])
		n += some
	}
	return n
}

func TestLinesAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var lines LogLimiter
		var l logged
		log := l.Logger()
		for range 10_000 {
			lines.log(log, lineParked)
		}
		lines.log(log, lineStopped) // not hidden by the others
		if n := len(l.with(saysParked)); n != maxLines || len(l.with(saysStopped)) != 1 || l.leftOut() != 0 {
			t.Fatalf("%d lines, and %q", n, l.String())
		}
		<-time.After(time.Second)
		synctest.Wait()
		if n := len(l.with(saysLeftOut)); n != 1 || l.leftOut() != 10_000-maxLines {
			t.Errorf("%d lines tell of %d", n, l.leftOut())
		}
		// A steady flood of a thousand a second has ten in each second, and one more that counts.
		for range 5000 {
			lines.log(log, lineParked)
			<-time.After(time.Millisecond)
		}
		lines.Flush(log)
		if n := len(l.with(saysParked)); n != 6*maxLines || n+l.leftOut() != 15_000 || len(l.with(saysLeftOut)) > 7 {
			t.Errorf("%d lines, %d left out in %d lines", n, l.leftOut(), len(l.with(saysLeftOut)))
		}
		before := len(l.String())
		lines.Flush(log)
		<-time.After(time.Minute)
		if synctest.Wait(); len(l.String()) != before {
			t.Errorf("it goes on: %q", l.String()[before:])
		}
	})
}
